"""Our `migration_host` in qemu.conf: libvirt's own parser reads it, and what the user has written stays."""

import os

import pytest
from project.test_purge import purged

from corolistener.cli.checks import vms
from corolistener.errors import EffectError
from corolistener.host.hypervisor import migration_host
from unit.host.hypervisor.test_libvirt_conf import as_libvirt

RING = "192.0.2.1"
WITHOUT = [
    b"",
    b"a = 1",
    b"a = 1;",
    b"a = 1\n\n",
    b'#migration_host = "host.example.com"',
    b"# Gr\xf6\xdfe\r\na = 1\r\n",
    b'a = """\nmigration_host = "b"\n"""\n',
    b'a = 1 # b; migration_host = "c"\nMigration_Host = "d"\n',
]
USERS = [
    b'migration_host = "mine"\n',
    b"\t migration_host='mine' # why",
    b'a = 1; migration_host\t=\t"""mine"""\r\n',
    b'# a\rmigration_host = "mine"\r',
    b'migration_host = ""\n',
    b'migration_host = "192.0.2.1"\n',
    migration_host.LINES.format(RING).replace(f'"{RING}"', '"mine"').encode(),
]


@pytest.fixture
def conf(tmp_path, monkeypatch):
    path = tmp_path / "etc/libvirt/qemu.conf"
    path.parent.mkdir(parents=True)
    monkeypatch.setattr(migration_host, "CONF", path)
    return path


@pytest.fixture(params=["leave", "purge"])
def undo(request, tmp_path):
    return migration_host.remove if request.param == "leave" else lambda: purged(tmp_path, {})


def in_force(conf):
    return as_libvirt(conf, b"migration_host")[1]


@pytest.mark.parametrize("text", WITHOUT)
def test_it_is_written_once_follows_the_address_and_leaves_no_trace(conf, undo, text):
    conf.write_bytes(text)
    for address in (RING, "fd00::1", "n1.example.com"):
        assert migration_host.update(address)[0]
        assert migration_host.update(address) == (False, "")
        assert in_force(conf) == address
    undo()
    assert conf.read_bytes() == text


@pytest.mark.parametrize("text", USERS)
def test_the_users_value_stays(conf, undo, text):
    conf.write_bytes(text)
    assert migration_host.update(RING) == (False, f"keeping your migration_host in {conf}")
    undo()
    assert conf.read_bytes() == text


@pytest.mark.parametrize("first", [b"# a", b"# a\n"])
def test_later_lines_stay_lines(conf, undo, first):
    conf.write_bytes(first)
    migration_host.update(RING)
    conf.write_bytes(conf.read_bytes() + b"b = 2\n")
    assert not migration_host.update(RING)[0]
    undo()
    assert conf.read_bytes() == b"# a\nb = 2\n"


def test_ours_gives_way_to_a_later_value(conf):
    migration_host.update(RING)
    assert not list(vms.check_migration_host(None))
    conf.write_bytes(conf.read_bytes() + USERS[0])
    (finding,) = vms.check_migration_host(None)
    assert "config keygen --tls" in finding.text
    assert migration_host.update(RING)[0]
    assert in_force(conf) == "mine"


@pytest.mark.parametrize(
    ("ring", "listens_on", "chosen"),
    [
        (RING, "0.0.0.0", RING),
        (RING, "[::]", RING),
        (RING, "10.1.0.1", "10.1.0.1"),
        (RING, "[fd01::1]", "fd01::1"),
        (RING, "fast.example.com", ""),
        ("fd00::1", "0.0.0.0", ""),
        ("127.0.0.1", "", ""),
        ("::1", "", ""),
        ("localhost4", "", ""),
        ('a"b', "", ""),
    ],
)
def test_only_an_address_that_works_is_chosen(conf, ring, listens_on, chosen):
    conf.write_text(f"migration_address = '{listens_on}'\n" if listens_on else "")
    assert migration_host.update(ring)[0] == bool(chosen)
    assert in_force(conf) == chosen


def test_a_malformed_file_is_left_alone(conf):
    conf.write_bytes(b"migration_host = mine\n")
    with pytest.raises(EffectError, match="syntax"):
        migration_host.update(RING)
    assert conf.read_bytes() == b"migration_host = mine\n"


def test_link_mode_and_owner_stay(conf, undo):
    target = conf.with_name("kept-in-git")
    target.write_bytes(b"a = 1\n")
    target.chmod(0o640)
    if os.geteuid() == 0:
        os.chown(target, 12, 34)
    conf.symlink_to(target)
    before = target.stat()
    migration_host.update(RING)
    assert in_force(target) == RING
    undo()
    after = target.stat()
    assert (after.st_mode, after.st_uid, after.st_gid) == (before.st_mode, before.st_uid, before.st_gid)
    assert (conf.is_symlink(), target.read_bytes()) == (True, b"a = 1\n")
