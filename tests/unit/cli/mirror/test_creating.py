"""`mirror create`."""

import errno
import fcntl
import gzip
import os
import shutil
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from corolistener.cli.mirror import creating, images, writers
from corolistener.cli.mirror.following import Follower
from unit.cli.mirror.conftest import fail

MIB = 1 << 20
READY = "/dev/mirror/web is ready on n1: 4M, with copies on n1 and n2\n"
OLD = b"x" * 4 * MIB


@pytest.fixture
def image(root, device):
    if not shutil.which("qemu-img"):
        pytest.skip("needs qemu-img")
    device.write_bytes(OLD)
    (root / "image").write_bytes(b"a" * MIB + bytes(3 * MIB))
    return root / "image"


def interrupt():
    raise KeyboardInterrupt


def test_an_empty_disk(pair, said):
    pair()
    assert said("create web 4M --dry-run") == "web would be made with 4M, from zeros\n"
    assert "No such file" in said("create web 4M --from /nonexistent/image", 1)
    assert said("list --json") == "[]\n"
    assert said("create web 4M --with n2").endswith(READY)
    assert said("list /dev/mirror/web").splitlines() == [
        "mirror  size  stage  vm  primary  copies                  verified",
        "web     4M    ready  -   n1       n1 current; n2 current  never",
    ]
    assert "did you mean 'web'" in said("list wb", 1)


@pytest.mark.parametrize("words", ["a.b 1G", "a 20", "a 1G --format raw", "a 1G --from b --no-wait"])
def test_bad_words_need_no_daemon(said, words):
    said(f"create {words}", 2)


def test_a_finished_disk_is_not_written_again(pair, said, image, device):
    pair()
    assert said(f"create web 4M --from {image}").endswith(READY)
    assert device.read_bytes() == b"a" * MIB + b"x" * 3 * MIB, "the zeros are skipped"
    device.write_bytes(OLD)
    assert "nothing was written" in said(f"create web 4M --from {image}")
    assert device.read_bytes() == OLD


def test_a_repeat_writes_the_zeros_too(pair, said, image, device):
    pair().clock.events.append(interrupt)
    assert "repeat the command to write the image" in said(f"create web 4M --from {image}", 130)
    device.unlink()
    assert "web is unfinished" in said(f"create web 4M --from {image}", 1)
    device.write_bytes(OLD)
    assert said(f"create web 4M --from {image}").endswith(READY)
    assert device.read_bytes() == image.read_bytes()


def test_a_second_command_on_this_host_is_refused(pair, said, root):
    pair()
    with open(root / "run/mirror-create-web.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)  # only an exclusive lock conflicts with this one
        assert "another command on this host" in said("create web 4M", 1)


def test_the_last_command_of_two_hosts_writes(pair, said, image, device):
    scene = pair()
    scene.clock.events += [lambda: scene.play(f"mirror n2 create web from={image}", "advance 4s")]
    said(f"create web 1G --from {image}", 1)
    assert device.read_bytes() == OLD
    assert "is ready on n1" in said(f"create web 1G --from {image}")
    assert device.read_bytes() == image.read_bytes()


def test_a_mirror_that_a_host_cannot_make_is_removed_by_its_own_command(pair, said):
    fail(pair(), 2, "make", "vg0 is full")
    assert said("create web 4M", 1) == "corolistener: n2 cannot make its copy of web: vg0 is full; nothing was changed\n"
    assert said("list --names") == ""
    assert "not done after 2 s" in said("create web 4M --timeout 2", 3)
    assert said("create web 4M", 1).endswith("vg0 is full\n")
    assert said("list").endswith("n2 cannot make its copy of web: vg0 is full\n")


def test_a_closed_port_is_named(pair, said):
    pair("fault mirror-cut n2")
    assert "allow TCP port 7400 between 172.31.224.1 and 172.31.224.2; nothing was changed" in said("create web 4M", 1)


def test_a_lost_host_is_noticed(pair, said):
    scene = pair("fault mirror-cut n2", "mirror n1 create web", "advance 2s")
    scene.clock.events.append(lambda: scene.play("kill n2"))
    assert "waits for n2, which is no member" in said("create web 1G", 1)


def test_nothing_is_made_from_a_packed_image(pair, said, image, device):
    pair()
    image.write_bytes(gzip.compress(image.read_bytes()))
    assert "gunzip" in said(f"create web 4M --from {image}", 1)
    assert said("list --names") == ""
    assert device.read_bytes() == OLD


def test_the_mirror_of_a_running_vm_is_not_cloned(pair, said, image, device, root):
    pair("mirror n2 create web", "advance 4s", "vm create a on n2 mirrors=web", "advance 3s")
    (root / "link").symlink_to(device)
    for path in (root / "link", "/dev/mirror/web"):
        assert "the VM a on n2 writes to it" in said(f"create db 4M --from {path}", 1)
    assert said("list --names") == "web\n"
    assert "would be made" in said(f"create db 4M --from {image} --dry-run")


def test_an_image_that_changes_during_the_zeroing_is_not_written(pair, said, image, device):
    pair().clock.events.append(lambda: image.write_bytes(gzip.compress(b"disk")))
    assert "gunzip" in said(f"create web 4M --from {image}", 1)
    assert device.read_bytes() == OLD


def test_a_failed_flush_leaves_the_mirror_unfinished(pair, said, image, monkeypatch):
    def fsync(_):
        raise OSError(errno.EIO, "Input/output error")

    pair()
    monkeypatch.setattr(creating, "os", SimpleNamespace(**vars(os) | {"fsync": fsync}))
    assert "web is unfinished" in said(f"create web 4M --from {image}", 1)
    assert "filling" in said("list")


@pytest.mark.parametrize("during", ["zeroing", "copy"])
def test_a_vm_that_starts_on_the_image_leaves_the_mirror_unfinished(pair, said, image, device, monkeypatch, during):
    def refuse(config, paths):
        phase = "zeroing" if device.read_bytes() == OLD else "copy"
        if scene.clock.now and phase == during:
            raise images.Unusable(paths[0], "a VM writes to it")
        return []

    scene = pair()
    monkeypatch.setattr(writers, "refuse_if_written", refuse)
    assert "writes to it; web is unfinished" in said(f"create web 4M --from {image}", 1)
    assert "filling" in said("list")


@pytest.mark.parametrize("change", [{"stage": "ready"}, {"owner": 2}, {"id": "successor"}, {"committed": False}], ids=min)
def test_the_row_is_verified_after_the_device_is_open(pair, typed, image, device, monkeypatch, change):
    find = Follower.find_mirror

    def opening(*words, **options):
        monkeypatch.setattr(Follower, "find_mirror", lambda self: find(self) | change)
        return open(*words, **options)

    pair()
    monkeypatch.setattr(creating, "open", opening, raising=False)
    monkeypatch.setattr(images, "start_writing", Mock(side_effect=AssertionError("the image is written")))
    assert typed("mirror", "create", "web", "4M", "--from", str(image), "--timeout", "12").status
    assert Follower.find_mirror is not find
    assert not images.start_writing.called


def test_a_host_that_is_not_primary_writes_nothing(pair, said, image, device):
    fail(pair(), 1, "promote", "DRBD refuses")
    assert "n1 cannot promote" in said(f"create web 4M --from {image}", 1)
    assert device.read_bytes() == OLD


def test_one_copy_is_made_only_when_asked_for(pair, said):
    scene = pair("kill n2", "advance 40s")
    assert "--degraded begins with one copy" in said("create web 1G", 1)
    assert said("create web 1G --degraded").endswith("1G, with ONE current copy; that on n2 follows by itself\n")
    scene.play("power n2", "advance 30s")
    assert "n1 current; n2 current" in said("list")
    assert said("create db 1G --degraded").endswith("with copies on n1 and n2\n")
