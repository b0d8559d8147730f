"""Images, with the real qemu-img."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from lab.machine import poll

from corolistener.cli.mirror import images

pytestmark = pytest.mark.skipif(not shutil.which("qemu-img"), reason="needs qemu-img")
MIB = 1 << 20


def made(path: Path, kind: str, *options: str) -> str:
    subprocess.run(["qemu-img", "create", "-q", "-f", kind, *options, path, "4M"], check=True)
    return str(path)


def refusal(path: object, stated: str | None = None, room: int = 8 * MIB) -> str:
    with pytest.raises(images.Unusable) as caught:
        images.examined(str(path), stated, room)
    return caught.value.why


def write(image: images.Image, target: Path, zeroed: bool) -> None:
    with images.writing(image, str(target), zeroed, ()) as writing:
        assert poll(writing.is_done, 120, 0.01)


@pytest.mark.parametrize("kind", images.FORMATS)
def test_the_format_of_a_single_file_is_detected(tmp_path, kind):
    path = made(tmp_path / "a: b,c.img", kind)
    assert images.examined(path, None, 8 * MIB) == (path, kind)


def test_what_is_no_image_is_refused(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "empty").touch()
    assert "No such file" in refusal(tmp_path / "none")
    assert "neither a file" in refusal(tmp_path / "pipe")
    assert "is empty" in refusal(tmp_path / "empty")
    assert "not in qcow2 format" in refusal(made(tmp_path / "a", "raw"), "qcow2")
    assert "give at least 4M" in refusal(made(tmp_path / "b", "qcow2"), room=3 * MIB)


def test_a_header_that_a_guest_may_have_written_needs_a_stated_format(tmp_path):
    base = made(tmp_path / "base", "raw")
    doubted = {
        made(tmp_path / "a", "qcow2", "-b", "base", "-F", "raw"): "qcow2",
        made(tmp_path / "b", "qcow2", "-o", f"data_file={base}"): "qcow2",
        made(tmp_path / "c", "vmdk", "-o", "subformat=monolithicFlat"): "vmdk",
        made(tmp_path / "d.raw", "qcow2"): "qcow2",
    }
    for path, kind in doubted.items():
        assert f"add --format {kind}" in refusal(path)
        assert images.examined(path, kind, 8 * MIB).format == kind
        assert images.examined(path, "raw", 8 * MIB).format == "raw"


def test_each_backing_file_is_examined(tmp_path):
    assert "gone: No such file" in refusal(made(tmp_path / "a", "qcow2", "-u", "-b", "gone", "-F", "raw"), "qcow2")
    assert "no local file" in refusal(made(tmp_path / "b", "qcow2", "-u", "-b", "null-co://", "-F", "raw"), "qcow2")
    made(tmp_path / "base", "qcow2")
    assert "does not state the format" in refusal(made(tmp_path / "c", "qed", "-b", "base", "-F", "qcow2"), "qed")


@pytest.mark.parametrize("kind", ["raw", "qcow2"])
def test_an_image_with_a_writer_is_refused(tmp_path, kind):
    path = made(tmp_path / "a", kind)
    with subprocess.Popen(["qemu-io", "-f", kind, path], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        assert writer.stdout.read(8) == b"qemu-io>"
        assert "writes to it" in refusal(path)


@pytest.mark.parametrize(("zeroed", "hole"), [(True, b"x"), (False, b"\0")])
def test_holes_are_skipped_only_on_a_zeroed_disk(tmp_path, zeroed, hole):
    path = made(tmp_path / "a", "qcow2")
    subprocess.run(["qemu-io", "-c", "write -q -P 97 0 1M", path], check=True)
    target = tmp_path / "target"
    target.write_bytes(b"x" * 4 * MIB)
    write(images.Image(path, "qcow2"), target, zeroed)
    assert target.read_bytes() == b"a" * MIB + hole * 3 * MIB


def test_a_failed_write_has_the_line_of_qemu_img(tmp_path):
    with pytest.raises(images.Unusable, match="not written: qemu-img: Could not open"):
        write(images.Image(made(tmp_path / "a", "raw"), "raw"), tmp_path / "none", True)
