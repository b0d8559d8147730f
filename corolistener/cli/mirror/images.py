"""Examines the image of `mirror create --from`, and writes it to a device, with qemu-img."""

import contextlib
import fcntl
import json
import os
import re
import stat
import struct
import subprocess
import tempfile
from collections.abc import Iterator
from typing import IO, Any, NamedTuple

from corolistener.cli.mirror import sizes
from corolistener.errors import RequestRefused

FORMATS = ("raw", "qcow2", "qed", "vdi", "vhdx", "vmdk", "vpc")
CHAIN_MOST = 100
INFO_S = 60.0
KILL_S = 5.0
WRITER_BYTE = 101
"""QEMU locks this byte of an image while it may write."""
FLOCK = struct.Struct("hhqqi4x")
PERCENT = re.compile(rb"\(([0-9.]+)/100%\)")


class Unusable(RequestRefused):
    """An image cannot be read or written."""

    def __init__(self, subject: str, why: str) -> None:
        super().__init__("bad-image", f"{subject}: {why}")


class Image(NamedTuple):
    """An image that can be written. `path` is absolute, so that qemu-img does not take it for a protocol or an option."""

    path: str
    format: str


def examined(path: str, stated: str | None, room: int) -> Image:
    """Return the image, if it is readable, unused and at most `room` bytes large. Raises RequestRefused."""
    info = _info(path, stated)
    if stated is None:
        _doubt_guess(path, info)
    _check_chain(path, info)
    if not info["virtual-size"]:
        raise Unusable(path, "it is empty")
    if info["virtual-size"] > room:
        raise Unusable(path, f"it does not fit into {sizes.typed(room)}; give at least {sizes.typed(info['virtual-size'])}")
    return Image(path, info["format"])


def _doubt_guess(path: str, info: dict[str, Any]) -> None:
    """A guest can write any header to its raw disk. A header that names other files would copy the host's files to it."""
    found = info["format"]
    details = info.get("format-specific", {}).get("data", {})
    if found not in FORMATS:
        raise Unusable(path, f"it looks like {found}; add --format raw to copy it as it is, or convert it with qemu-img")
    choice = f"add --format {found} if you trust that, or --format raw if it is a guest's raw disk"
    extents = (each["filename"] for each in details.get("extents", ()) if each["filename"] != path)
    if other := info.get("backing-filename") or details.get("data-file") or next(extents, ""):
        raise Unusable(path, f"it looks like {found} that also reads {other}; {choice}")
    if found != "raw" and (path.endswith(".raw") or not os.path.isfile(path)):
        raise Unusable(path, f"it looks like {found}; {choice}")


def _check_chain(path: str, info: dict[str, Any]) -> None:
    for _ in range(CHAIN_MOST):
        if info.get("encrypted"):
            raise Unusable(path, "it is encrypted; decrypt it with `qemu-img convert` first")
        if "backing-filename" not in info:
            return
        if "backing-filename-format" not in info:
            raise Unusable(path, "it does not state the format of its backing file; add that with `qemu-img rebase -u`")
        backing = info.get("full-backing-filename", "")
        if not os.path.isabs(backing):
            raise Unusable(path, "its backing file is no local file; flatten it with `qemu-img convert` first")
        path = backing
        info = _info(path, info["backing-filename-format"])
    raise Unusable(path, f"its backing files form a loop, or are more than {CHAIN_MOST}")


def _info(path: str, stated: str | None) -> dict[str, Any]:
    _check_file(path)
    command = ["qemu-img", "info", "--output=json", path]
    if stated:
        command += ["-f", stated]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=INFO_S, check=False)
    except OSError as error:
        raise RequestRefused("failed", f"qemu-img: {error.strerror}; --from needs the package qemu-utils") from None
    except subprocess.TimeoutExpired:
        raise Unusable(path, f"qemu-img could not read it within {INFO_S:g} s") from None
    if done.returncode:
        raise Unusable(path, _complaint(done.stderr, done.returncode))
    info: dict[str, Any] = json.loads(done.stdout)
    return info


def _check_file(path: str) -> None:
    """`qemu-img info` does not notice the writer of a raw image."""
    try:
        mode = os.stat(path).st_mode
        if not stat.S_ISREG(mode) and not stat.S_ISBLK(mode):
            raise Unusable(path, "it is neither a file nor a block device")
        with open(path, "rb") as file:
            lock = fcntl.fcntl(file, fcntl.F_OFD_GETLK, FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, WRITER_BYTE, 1, 0))
    except OSError as error:
        raise Unusable(path, str(error.strerror)) from None
    if FLOCK.unpack(lock)[0] != fcntl.F_UNLCK:
        raise Unusable(path, "a VM or another program writes to it; stop that first")


def _complaint(stderr: bytes, status: int) -> str:
    return stderr.decode(errors="replace").strip().partition("\n")[0] or f"qemu-img ended with status {status}"


class Writing:
    """A run of `qemu-img convert`. `percent` is its progress at the last call of `is_done`."""

    def __init__(self, process: "subprocess.Popen[bytes]", errors: IO[bytes]) -> None:
        self._process = process
        self._errors = errors
        self.percent = 0.0

    def is_done(self) -> bool:
        """Return at once whether all is written. Raises RequestRefused if the run has failed."""
        assert self._process.stdout is not None
        os.set_blocking(self._process.stdout.fileno(), False)
        if found := PERCENT.findall(self._process.stdout.read() or b""):
            self.percent = float(found[-1])
        status = self._process.poll()
        if status:
            self._errors.seek(0)
            raise Unusable("the image is not written", _complaint(self._errors.read(), status))
        return status == 0


@contextlib.contextmanager
def writing(image: Image, device: str, zeroed: bool, held: tuple[int, ...]) -> Iterator[Writing]:
    """Write past the page cache, until the block is left or this process dies. Raises OSError.

    qemu-img inherits the descriptors `held`, because it can outlive its SIGKILL on a frozen device.
    """
    zeros = ["--target-is-zero"] if zeroed else ["-S", "0"]
    convert = ["qemu-img", "convert", "-n", "-p", "-W", "-t", "none", *zeros, "-f", image.format, "-O", "raw"]
    command = ["setpriv", "--pdeathsig", "KILL", *convert, image.path, device]
    with tempfile.TemporaryFile() as errors:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors, pass_fds=held)
        try:
            yield Writing(process, errors)
        finally:
            process.kill()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.communicate(timeout=KILL_S)
