"""The heartbeat as a file. A local directory stands in for the share; tests/lab/rack/test_locks.py has a real NFS."""

import asyncio
import os
import shutil
from dataclasses import replace

import pytest

from corolistener.core.model.disk import Cell
from corolistener.core.protocol.actions import BeatDisk
from corolistener.effects.disk.formatting import Formatting, new_heartbeat_path
from corolistener.effects.disk.heartbeat import Heartbeat
from corolistener.errors import EffectError, RequestRefused
from corolistener.host import shares, storage_probe

from .test_heartbeat import LAYOUT, nodelist

OURS = nodelist(1, 2)


def formatted(path, cluster=OURS, force=True):
    with Formatting(str(path), LAYOUT) as formatting:
        formatting.require_formattable(force, look_s=0)
        formatting.write_layout(cluster)
    return path


@pytest.fixture
def beat(tmp_path):
    """Provide a function that makes one beat of a node, whose disk has the name `name`."""
    effects = {node: Heartbeat(str(tmp_path / "name"), str(tmp_path), lambda: OURS, lambda: True) for node in (1, 2)}
    cells = {node: Cell(node, 1, 0) for node in effects}

    def once(node):
        cells[node] = replace(cells[node], sequence=cells[node].sequence + 1)
        return asyncio.run(effects[node].perform(BeatDisk(1, cells[node], 60_000))).disk

    once.effects = effects
    yield once
    for each in effects.values():
        each.close()


@pytest.fixture
def mounted(tmp_path, monkeypatch):
    """Provide a function that enters a mount at `tmp_path` into the table of mounts of this process."""

    def mount(kind, options="rw", fstab=""):
        (tmp_path / "mounts").write_text(f"1 0 8:1 / / rw - ext4 /dev/a rw\n7 1 0:9 / {tmp_path} rw - {kind} a:/b {options}\n")
        (tmp_path / "fstab").write_text(fstab)
        monkeypatch.setattr(storage_probe, "MOUNTS", str(tmp_path / "mounts"))
        monkeypatch.setattr(storage_probe, "FSTAB", str(tmp_path / "fstab"))

    return mount


def test_a_new_file_has_no_holes_and_carries_the_beats(tmp_path, beat):
    look = formatted(tmp_path / "name").stat()
    assert (look.st_mode & 0o777, look.st_size) == (0o600, LAYOUT.size * 4096)
    assert look.st_blocks * 512 >= look.st_size
    beat(1)
    seen = beat(2)
    assert ([cell.node for cell in seen.cells], seen.file) == ([1, 2], True)


def test_a_deleted_file_is_neither_used_nor_made_again_by_a_beat(tmp_path, beat):
    path = formatted(tmp_path / "name")
    beat(1)
    path.unlink()
    for _ in range(2):
        with pytest.raises(EffectError, match="`corolistener disk format DEVICE` replaces a deleted file"):
            beat(1)
    assert not path.exists()
    formatted(path)
    assert [cell.sequence for cell in beat(1).cells] == [4]


def test_a_copy_is_not_written_until_it_is_formatted(tmp_path, beat):
    path = formatted(tmp_path / "name")
    beat(1), beat(2)
    os.replace(shutil.copy(path, tmp_path / "copy"), path)
    before = path.read_bytes()
    with pytest.raises(EffectError, match="it is a copy of the heartbeat disk"):
        beat(1)
    assert path.read_bytes() == before
    formatted(path)
    assert [cell.node for cell in beat(1).cells] == [1]


def test_a_name_that_was_corrected_is_opened_again(tmp_path, beat):
    (name := tmp_path / "name").symlink_to(formatted(tmp_path / "theirs", nodelist(1, name="theirs")))
    with pytest.raises(EffectError, match="belongs to another cluster"):
        beat(1)
    name.unlink()
    name.symlink_to(formatted(tmp_path / "ours"))
    beat(2)
    assert len(beat(1).cells) == 2
    beat.effects[1].path = str(formatted(tmp_path / "by the settings"))
    assert len(beat(1).cells) == 1


@pytest.mark.parametrize(("content", "size"), [(b"QFI\xfb", 1 << 18), (b"", 1 << 30)], ids=["an image", "a blank image"])
def test_a_file_of_the_user_needs_force(tmp_path, content, size):
    (path := tmp_path / "web.img").write_bytes(content)
    os.truncate(path, size)
    with pytest.raises(RequestRefused, match="holds other data"):
        formatted(path, force=False)


def test_an_empty_file_is_filled(tmp_path, beat):
    (tmp_path / "name").touch()
    formatted(tmp_path / "name", force=False)
    assert len(beat(1).cells) == 1


@pytest.mark.parametrize(
    ("kind", "options", "listed", "why"),
    [
        ("ext4", "rw", False, "is a local directory"),
        ("ext4", "rw", True, "share is not mounted"),
        ("nfs4", "rw,vers=4.0,hard", False, "with NFS 4.0, the delegation of a dead node"),
        ("cifs", "rw", False, "on cifs, the lock of a dead node"),
        ("gfs2", "rw", False, "on gfs2, the lock of a dead node"),
    ],
)
def test_where_no_file_is_made(tmp_path, mounted, kind, options, listed, why):
    (share := tmp_path / "share").mkdir()
    mounted(kind, options, f"a:/b {share} nfs defaults" if listed else "")
    with pytest.raises(RequestRefused, match=why):
        formatted(new_heartbeat_path(str(share)), force="local" not in why)
    assert not list(share.iterdir())


@pytest.mark.parametrize(("kind", "options"), [("nfs4", "vers=4.2,soft"), ("nfs", "vers=3,nolock"), ("ext4", "rw")])
def test_where_a_file_is_made(tmp_path, mounted, kind, options):
    mounted(kind, options)
    assert os.path.isfile(formatted(new_heartbeat_path(str(tmp_path)), force=False))


def test_links_are_followed_up_to_a_share(tmp_path, mounted):
    (tmp_path / "link").symlink_to("../elsewhere")
    assert shares.resolve_local_links(f"{tmp_path}/link/file") == f"{tmp_path.parent}/elsewhere/file"
    mounted("nfs4")
    assert (shares.resolve_local_links(f"{tmp_path}/link/file"), shares.device_or_mount_id(f"{tmp_path}/link")) == (
        f"{tmp_path}/link/file",
        "mount7",
    )
