"""Images, with the real qemu-img."""

import bz2
import gzip
import lzma
import os
import random
import select
import shutil
import struct
import subprocess
import tarfile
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
        images.validate_image(str(path), stated, room)
    return caught.value.why


def write(image: images.Image, target: Path, zeroed: bool) -> None:
    with images.start_writing(image, str(target), zeroed, ()) as writing:
        assert poll(writing.is_done, 120, 0.01)


@pytest.mark.parametrize("kind", images.FORMATS)
def test_the_format_of_a_single_file_is_detected(tmp_path, kind):
    path = made(tmp_path / "a: b,c.img", kind)
    assert images.validate_image(path, None, 8 * MIB) == (path, kind)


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
        assert images.validate_image(path, kind, 8 * MIB).format == kind
        assert images.validate_image(path, "raw", 8 * MIB).format == "raw"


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


def converted(directory: Path, words: str) -> Path:
    """Return an image that is full of data which can be compressed."""
    (directory / "disk").write_bytes(random.Random(1).randbytes(MIB // 2).hex().encode())
    subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", *words.split(), "disk", "image"], cwd=directory, check=True)
    return directory / "image"


def cut(path: Path, missing: int) -> None:
    os.truncate(path, path.stat().st_size - missing)


def test_a_qcow2_that_lacks_one_byte_is_refused(tmp_path):
    base = converted(tmp_path, "qcow2")
    overlay = made(tmp_path / "overlay", "qcow2", "-b", "image", "-F", "qcow2")
    images.validate_image(overlay, "qcow2", 8 * MIB)
    cut(base, 1)
    assert refusal(base) == refusal(overlay, "qcow2") == f"{base}: it is cut short; fetch or copy it again"
    only_tables = Path(made(tmp_path / "tables", "qcow2"))
    cut(only_tables, 1)
    assert "cut short" in refusal(only_tables)


@pytest.mark.parametrize(
    "words",
    [
        *("qcow2 -c", "qcow2 -c -o compression_type=zstd", "qcow2 -o extended_l2=on", "qed", "vdi", "vhdx", "vpc", "vmdk"),
        *(f"vmdk -o subformat={each}" for each in ("streamOptimized", "monolithicFlat", "twoGbMaxExtentSparse")),
    ],
)
def test_each_format_is_refused_without_the_end_of_its_data(tmp_path, words):
    path = converted(tmp_path, words)
    kind = words.split()[0]
    images.validate_image(str(path), kind, 8 * MIB)
    data = max(tmp_path.glob("image*"), key=lambda each: each.stat().st_size)
    if kind == "vpc":
        cut(data, 512)  # the footer
    data.write_bytes(data.read_bytes().rstrip(b"\0"))
    if "-c" in words:
        images.validate_image(str(path), kind, 8 * MIB)
    cut(data, 8)
    assert "cut short" in refusal(path, kind)


def test_leaked_clusters_are_harmless(tmp_path):
    path = converted(tmp_path, "qcow2")
    with open(path, "r+b") as file:
        file.seek(0x40000)  # the first entry of the L2 table
        file.write(bytes(8))
    assert subprocess.run(["qemu-img", "check", "-q", path], capture_output=True, check=False).returncode == 3
    images.validate_image(str(path), None, 8 * MIB)


@pytest.mark.parametrize("gpt", [False, True])
def test_a_raw_disk_must_hold_its_partitions(tmp_path, gpt):
    entry = struct.pack("<4xB3xII", 0xEE, 1, 2**32 - 1) if gpt else struct.pack("<4xB3xII", 0x83, 1024, 1024)
    head = bytes(446) + entry + bytes(48) + b"\x55\xaa" + struct.pack("<8s24xQ", b"EFI PART", 2047)
    path = tmp_path / "any.qcow2.xz"
    path.write_bytes(head.ljust(MIB, b"\0"))
    assert images.validate_image(str(path), None, MIB).format == "raw"
    cut(path, 512)
    assert f"truncate -s {MIB}" in refusal(path) == refusal(path, "raw")


def test_a_download_that_is_no_disk_is_refused(tmp_path):
    path = tmp_path / "a.img"
    for content, remedy in (
        (lzma.compress(b"disk", preset=0), "unxz"),
        (gzip.compress(b"disk"), "gunzip"),
        (bz2.compress(b"disk"), "bunzip2"),
        (b"<!DOCTYPE html>" + b" " * 600, "fetch the image again"),
        (b"404: Not Found", "fetch the image again"),
    ):
        path.write_bytes(content)
        assert remedy in refusal(path) == refusal(path, "raw") == refusal(path, "qcow2")
    path.write_bytes(tarfile.TarInfo("a.ovf").tobuf())
    assert "`tar -xf` first, or add --format raw" in refusal(path)
    images.validate_image(str(path), "raw", MIB)


def test_all_files_of_an_image_are_searched_for_writers(tmp_path):
    base = made(tmp_path / "base", "qcow2", "-o", f"data_file={tmp_path}/data")
    top = made(tmp_path / "top", "qcow2", "-b", base, "-F", "qcow2")
    searched = []
    images.validate_image(top, "qcow2", 4 * MIB, searched.extend)
    assert sorted(searched) == [base, f"{tmp_path}/data", top]


def test_a_raw_disk_that_looks_like_a_qcow2_is_copied_as_it_is(tmp_path):
    path = converted(tmp_path, "qcow2")
    target = Path(made(tmp_path / "target", "raw"))
    write(images.Image(str(path), "raw"), target, zeroed=True)
    assert target.read_bytes() == path.read_bytes().ljust(4 * MIB, b"\0")


def test_damaged_tables_are_refused(tmp_path):
    path = converted(tmp_path, "qcow2")
    with open(path, "r+b") as file:
        file.seek(0x40000)
        file.write(file.read(8))  # two entries of the L2 table now name one cluster
    assert "damaged" in refusal(path)


def test_a_killed_copy_has_failed_and_an_abandoned_one_is_killed(tmp_path, monkeypatch):
    program = tmp_path / "qemu-img"
    program.write_text("#!/bin/sh\nkill -9 $$\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(images.Unusable, match="not written"):
        write(images.Image("image", "raw"), tmp_path / "target", zeroed=True)
    program.write_text("#!/bin/sh\nexec sleep 60\n")
    watched, held = os.pipe()
    with open(watched) as ended:
        with images.start_writing(images.Image("image", "raw"), "target", True, (held,)) as writing:
            os.close(held)
            assert not writing.is_done()
            assert not select.select([ended], [], [], 0)[0], "the copy holds the lock"
        assert select.select([ended], [], [], 20)[0]


def test_an_image_without_readable_data_is_refused(tmp_path):
    secret = ("--object", "secret,id=key,data=x", "-o", "encrypt.format=aes,encrypt.key-secret=key")
    assert "it is encrypted" in refusal(made(tmp_path / "a", "qcow2", *secret))
    assert "looks like parallels" in refusal(made(tmp_path / "b", "parallels"))
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", tmp_path / "c", "0"], check=True)
    assert "it is empty" in refusal(tmp_path / "c")
