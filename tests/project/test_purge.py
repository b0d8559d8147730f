"""Runs the package's purge script on a directory tree. tests/lab/install/test_package.py purges the real package."""

import subprocess
from pathlib import Path

import pytest

from corolistener.cli.common.libvirt_defaults import LINES
from corolistener.effects.keys.certificates import ALL, MARK
from corolistener.host import lvm_filter

CHECKOUT = Path(__file__).parents[2]
LEFTOVERS = (
    *(f"etc/corosync/{name}" for name in ("authkey.previous", "authkey.left-20260101-120000", ".authkey.0a1b2c3d")),
    "etc/corosync/corolistener-old-nodes",
    *(f"etc/corolistener/{name}" for name in ("key", "key.next", "corolistener.toml.old")),
    *(f"var/lib/{name}/last-good-settings.json" for name in ("corolistener", "corolistener.left-20260101-120000")),
)
AUTHKEYS = tuple(f"etc/corosync/authkey{end}" for end in ("", ".next", ".old"))
CONF = "etc/corosync/corosync.conf"


def purged(root: Path, files: dict[str, bytes]) -> set[str]:
    """Create the files, purge, and return the files that are left."""
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)
    script = CHECKOUT / "debian/corolistener.postrm"
    assert "DPKG_ROOT" in script.read_text(), "the script would purge this machine"
    subprocess.run(["sh", script, "purge"], env={"DPKG_ROOT": str(root), "PATH": "/usr/bin:/bin"}, check=True)
    return {str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()}


@pytest.mark.parametrize("example", ["corosync.conf.example", "corosync.conf.tuned.example"])
def test_no_key_of_our_cluster_is_left(tmp_path: Path, example: str) -> None:
    pems = [f"etc/pki/{name}" for each in ALL for name in (each.ca, *each.certificates, *each.keys)]
    files = dict.fromkeys((*LEFTOVERS, *AUTHKEYS, *pems, "etc/pki/libvirt/private/.serverkey.pem.new"), MARK)
    assert purged(tmp_path, {**files, CONF: (CHECKOUT / "conf" / example).read_bytes()}) == {f"{CONF}.purged"}


def test_an_imported_cluster_keeps_what_corosync_and_libvirt_need(tmp_path: Path) -> None:
    needed = {CONF: b"totem {\n\tkeyfile: /etc/corosync/authkey.next\n}\n", "etc/pki/libvirt/private/serverkey.pem": b"own"}
    needed[f"{CONF}.left-20260101-120000"] = (CHECKOUT / "conf/corosync.conf.example").read_bytes()
    needed |= dict.fromkeys(AUTHKEYS, b"key")
    assert purged(tmp_path, {**needed, **dict.fromkeys(LEFTOVERS, b"key")}) == needed.keys()


@pytest.mark.parametrize("name", ["corolistener.toml", "corolistener.toml.left-20260101-120000"])
def test_secrets_at_configured_paths_are_removed(tmp_path: Path, name: str) -> None:
    settings = b'[cluster]\nkey_file = "/srv/a b/key"  # here\n[paths]\n#state = "/srv/no"\n  state=\'/srv/s\'\n'
    secrets = ("srv/a b/key", "srv/a b/key.previous", "srv/s/last-good-settings.json", "srv/s.left-1/last-good-settings.json")
    others = {"srv/a b/keyring", "srv/s/other", "srv/no/last-good-settings.json"}
    assert purged(tmp_path, {f"etc/corolistener/{name}": settings, **dict.fromkeys((*secrets, *others), b"x")}) == others


@pytest.mark.parametrize("copy", ["before-init", "0"])
def test_corosync_gets_the_distributions_file_back(tmp_path, copy):
    ours = (CHECKOUT / "conf/corosync.conf.example").read_bytes()
    purged(tmp_path, {CONF: ours, f"{CONF}.{copy}": b"Debian's", AUTHKEYS[0]: b"key"})
    assert (tmp_path / CONF).read_bytes() == b"Debian's"


@pytest.mark.parametrize(
    ("lines", "left"), [(LINES, b""), (LINES.replace(b"= 0", b"= 1"),) * 2, (b"dynamic_ownership = 0\n",) * 2]
)
def test_only_the_unedited_lines_of_an_earlier_setup_are_removed(tmp_path, lines, left):
    purged(tmp_path, {"etc/libvirt/qemu.conf": b"a = 1\n" + lines + b"b = 2\n"})
    assert (tmp_path / "etc/libvirt/qemu.conf").read_bytes() == b"a = 1\n" + left + b"b = 2\n"


@pytest.mark.parametrize(("nodes", "started"), [(1, ["my web.xml"]), (2, [])])
def test_only_the_last_node_gets_its_autostart_back(tmp_path, nodes, started):
    autostart = tmp_path / "etc/libvirt/qemu/autostart"
    autostart.mkdir(parents=True)
    files = {"etc/corosync/autostart.before-init": b"my web\ndeleted\n", "etc/libvirt/qemu/my web.xml": b""}
    purged(tmp_path, {**files, CONF: b"\tring0_addr: 192.0.2.1\n" * nodes})
    assert [link.name for link in autostart.iterdir()] == started


@pytest.mark.parametrize("later", [b"", b"log { }\n"])
@pytest.mark.parametrize("edited", [False, True])
def test_only_our_filter_of_lvm_is_removed(tmp_path, later, edited):
    lines = lvm_filter.LINES.replace(b'" ]', b'", "r|sdz|" ]') if edited else lvm_filter.LINES
    purged(tmp_path, {"etc/lvm/lvmlocal.conf": b"# mine" + lines + later})
    left = (tmp_path / "etc/lvm/lvmlocal.conf").read_bytes()
    assert left.splitlines() == (b"# mine" + (lines if edited else b"\n") + later).splitlines()
