"""`disk`, `init --disk` and the disk's part of `check`, on a real loop device."""

import json
import shutil
import subprocess
from types import SimpleNamespace

import pytest
from lab import disk as lab_disk
from lab.disk import SharedDisk
from lab.waiting import wait_for

from corolistener.cli.checks import disk as disk_checks
from corolistener.cli.checks.findings import Found
from corolistener.cli.setup import steps
from corolistener.core.model.disk import Cell, Mail
from corolistener.effects.disk.layout import CELLS, MAILS, Layout, encode_cell
from corolistener.errors import RequestRefused
from corolistener.host import storage_probe
from corolistener.settings import schema
from unit.cli.common.test_outputs import OUTPUTS, keys_found
from unit.cli.fresh import contents, own_address, prepare, status
from unit.daemon.serving import Told

from .test_config import CONF
from .test_init import token

LAYOUT = Layout(64)


@pytest.fixture
def disk(tmp_path_factory, monkeypatch):
    if reason := lab_disk.cannot():
        pytest.skip(reason)
    monkeypatch.setattr("corolistener.effects.disk.formatting.time", SimpleNamespace(sleep=lambda _: None, time=lambda: 1))
    with SharedDisk(tmp_path_factory.mktemp("disk"), faults=False) as made:
        made.path = made.device(SimpleNamespace(name="here"))
        yield made


@pytest.fixture
def member(root, disk):
    """This machine is node 2 of a cluster with the nodes 2 and 4, and has the disk in its settings."""
    (root / "corosync.conf").write_text((CONF % (3, 99)).replace("10.0.0.1", own_address()))
    with (root / "corolistener.toml").open("a") as file:
        file.write(f'[disk]\ndevice = "{disk.path}"\nbeat_ms = 100\nstale_ms = 60000\n')


def released(disk):
    wait_for(lambda: not disk.held(disk.path), "the worker of the last command has ended")


def edit(root, old, new):
    (root / "corosync.conf").write_text((root / "corosync.conf").read_text().replace(old, new))


def test_format_asks_first(typed, disk, member, monkeypatch):
    disk.put(9, b"precious")
    got = typed("disk", "format", disk.path)
    assert (got.status, "give --yes" in got.err, "data of an unknown kind" in got.err) == (1, True, True)
    monkeypatch.setattr("corolistener.cli.common.session.is_interactive", lambda: True)
    for answer, code, left in (("", 1, b"precious"), ("y", 0, b"")):
        released(disk)
        monkeypatch.setattr("builtins.input", lambda _, answer=answer: answer)
        assert (typed("disk", "format", disk.path).status, disk.cell(9).rstrip(b"\0")) == (code, left)


@pytest.mark.parametrize(
    ("slots", "code", "why"), [("1", 1, "too few for 2 nodes"), ("256", 2, "1 to 255"), ("²", 2, "1 to 255")]
)
def test_a_wrong_number_of_slots(typed, disk, member, slots, code, why):
    got = typed("disk", "format", disk.path, "--yes", "--slots", slots)
    assert (got.status, why in got.err, any(disk.file.read_bytes())) == (code, True, False)


def test_status_and_dump(typed, disk, member):
    assert "is not a heartbeat disk" in typed("disk", "status").err
    assert typed("disk", "format", disk.path, "--yes").status == 0
    disk.put(LAYOUT.record_cells(0)[0], encode_cell(CELLS, Cell(2, 1, 5, running=0, answered="token"), 1_800_000_000))
    disk.put(LAYOUT.mail_cell(0), encode_cell(MAILS, Mail(2, "token", 4), 1))
    disk.put(LAYOUT.record_cells(1)[0], b"\x1b[2J")
    _, _, first, second = typed("disk", "status").out.splitlines()
    assert first.split()[:4] == ["0", "2", "a", "still"]
    assert first.endswith("no quorum, no VM runs, has given up its VMs, 10.0.0.2 asks it to give up its VMs")
    assert second.split()[:4] == ["1", "4", "10.0.0.2", "unreadable"]
    dumped = typed("disk", "dump").out
    assert ("BAD" in dumped, "\x1b" in dumped, "1800000000 {" in dumped) == (True, False, True)
    for name in ("disk status", "disk dump"):
        keys = keys_found(name, json.loads(typed(*name.split(), "--json").out))
        assert keys == {(name, path) for path in OUTPUTS[name][1]}


def test_check_names_what_is_wrong(typed, root, disk, member):
    def found():
        return [(each["level"], each["text"]) for each in json.loads(typed("check", "--json").out) if each["topic"] == "disk"]

    assert found() == [("error", "it is not a heartbeat disk: check the path, or run `corolistener disk format DEVICE`")]
    typed("disk", "format", disk.path, "--yes")
    assert found() == [("ok", f"{disk.path}: every node has a slot, 62 slots are free")]
    edit(root, "nodeid: 4", "nodeid: 5")
    assert [(level, text.partition(":")[0]) for level, text in found()] == [
        ("error", "node 5 has no slot"),
        ("warning", "slot 1 belongs to node 4, which is not in the nodelist"),
    ]
    edit(root, "VMmanager", "other")
    assert "belongs to another cluster ('VMmanager'" in found()[0][1]
    assert typed("disk", "status").status == 1


def test_init_refuses_before_it_changes_anything_and_formats_last(typed, root, disk, daemon: Told, monkeypatch):
    prepare(root, monkeypatch)
    monkeypatch.setattr(steps, "first_shared_settings", lambda args, values: given.update(values))
    daemon.reply, daemon.answer, given = status(1, master=1), token, {}
    subprocess.run(["mkswap", disk.path], check=True, capture_output=True)
    words, before = ("init", "--address", own_address(), "--disk", disk.path), (contents(root), disk.file.read_bytes())
    for more, code, said in (
        (["--yes"], 1, "holds a signature of swap"),
        (["--force"], 1, "give --yes"),
        (["--force", "--dry-run"], 0, "destroy what it holds: a signature of swap"),
    ):
        got = typed(*words, *more)
        assert (got.status, said in got.out + got.err) == (code, True)
        assert (contents(root), disk.file.read_bytes()) == before
        released(disk)
    assert typed(*words, "--force", "--yes").status == 0
    assert (given, disk.cell(0), disk.cell(1)[:2]) == (
        {("disk", "device"): disk.path, ("service", "unit"): "none"},
        LAYOUT.header,
        b"1\0",
    )


@pytest.mark.parametrize(
    ("lines", "why"),
    [
        ('device = "sdb"', "an absolute path"),
        ('device = "/dev/x"\nbeat_ms = 5000', "stale_ms 9000 must be at least 3 * beat_ms 5000"),
        ('device = "/dev/x"\nbeat_ms = "1s"\nstale_ms = 300', "a whole number"),
    ],
)
def test_wrong_settings(tmp_path, lines, why):
    (tmp_path / "settings").write_text(f"[disk]\n{lines}\n")
    assert why in schema.find_problems(str(tmp_path / "settings"))[0].why


@pytest.fixture
def share(root, tmp_path_factory, monkeypatch):
    """A directory that this process takes for the mount point of an NFS share."""
    directory, mounts = tmp_path_factory.mktemp("share"), tmp_path_factory.mktemp("proc") / "mounts"
    mounts.write_text(f"1 0 8:1 / / rw - ext4 /dev/a rw\n7 1 0:9 / {directory} rw - nfs4 a:/b rw,vers=4.2,addr=127.0.0.1\n")
    monkeypatch.setattr(storage_probe, "MOUNTS", str(mounts))
    prepare(root, monkeypatch)
    return directory


def init_on(typed, storages, *more):
    return typed("init", "--address", own_address(), "--vms", "test:///default", "--shared-storage", storages, *more)


def test_init_plans_a_heartbeat_file_on_the_first_share_unless_told_not_to(typed, root, share):
    got = init_on(typed, f"/dev/vg0,rbd,{root},{share}", "--dry-run")
    assert f"create the heartbeat disk {share}/.corolistener/heartbeat-" in got.out
    assert f"device {share}/.corolistener/heartbeat-" in got.out
    assert ".corolistener/" not in init_on(typed, str(share), "--dry-run", "--disk", "none").out
    got = init_on(typed, str(root), "--dry-run")
    assert (got.status, f"make no heartbeat disk in {root}: {root} is a local directory" in got.out) == (0, True)
    assert not list(share.iterdir())


def test_an_init_that_fails_leaves_no_file_on_the_share(typed, share, monkeypatch):
    def refuse(*_):
        assert len(list(share.glob(".corolistener/heartbeat-*"))) == 1
        raise RequestRefused("no-place", "no certificate")

    monkeypatch.setattr(steps.tls, "set_up_certificates", refuse)
    assert (init_on(typed, str(share), "--yes").status, list(share.iterdir())) == (1, [])


def test_format_makes_a_file_in_a_directory_and_again_after_its_deletion(typed, root, share):
    (root / "corosync.conf").write_text((CONF % (3, 99)).replace("10.0.0.1", own_address()))
    path = typed("disk", "format", str(share)).out.partition("settings set disk.device=")[2].strip()
    with (root / "corolistener.toml").open("a") as file:
        file.write(f'[disk]\ndevice = "{path}"\nbeat_ms = 100\nstale_ms = 60000\n')
    shutil.rmtree(share / ".corolistener")
    assert "replaces a deleted file" in typed("disk", "status").err
    assert "settings set" not in typed("disk", "format", str(share)).out
    assert "2 of 64 slots in use" in typed("disk", "status").out


@pytest.mark.parametrize(
    ("beat_ms", "lease_ms", "arbiter", "level"),
    [(20, None, True, "ok"), (900, None, True, "warning"), (900, 30_000, True, "ok"), (900, None, False, "ok")],
)
def test_check_compares_the_beat_with_the_lease(beat_ms, lease_ms, arbiter, level):
    settings = schema.Settings(fencing=schema.Fencing(lease_ms=lease_ms))
    told = status(2, **({"arbiter": {}} if arbiter else {}))
    told["nodes"][0]["disk_beat_ms"] = beat_ms
    told["lease"] = {"duration_ms": lease_ms or 0}
    (finding,) = disk_checks.check_ballot_time(Found(settings, None, None), told)
    assert (finding.level, finding.text.startswith(f"a beat takes {beat_ms} ms")) == (level, True)
