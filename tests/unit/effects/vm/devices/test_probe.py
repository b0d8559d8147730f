"""The examination of what a process has open, on real files, a real FUSE mount and real sockets."""

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab import disk

from corolistener.effects.vm.devices.examiner import Examiner, Request
from corolistener.effects.vm.devices.probe import Examination, Findings, Verdict
from unit.effects.vm.stages import eventually


@contextlib.contextmanager
def holding(*descriptors: int) -> Iterator[int]:
    """Provide the pid of a process that alone has these descriptors."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=descriptors) as process:
        for each in descriptors:
            os.close(each)
        yield process.pid


def examined(pid: int, path: Path, thorough: bool = True) -> Findings:
    return Examination(pid, {"vda": str(path)}, [], {}, thorough).examine_process(lambda _: None)


@pytest.fixture
def image(tmp_path: Path) -> Path:
    (tmp_path / "image").write_bytes(bytes(1 << 20))
    return tmp_path / "image"


class Share:
    """Mounts of `image` at one place, each with a client of its own."""

    def __init__(self, image: Path) -> None:
        self._image, self._point = image, image.with_name("share")
        self.path = self._point / "web"
        self.clients: list[subprocess.Popen[str]] = []
        self._point.mkdir()

    def mount(self) -> None:
        argv = [disk.PYTHON, "-I", str(disk.SERVER), str(self._image), str(self._point)]
        self.clients.append(subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        assert self.clients[-1].stdout.readline()

    def unmount(self) -> None:
        subprocess.run(["umount", "--lazy", "--no-canonicalize", str(self._point)], check=True, timeout=60)

    def order(self, manner: disk.Manner) -> None:
        print("web", manner, file=self.clients[-1].stdin, flush=True)
        assert self.clients[-1].stdout.readline()


@pytest.fixture
def share(image: Path) -> Iterator[Share]:
    if why := disk.cannot():
        pytest.skip(why)
    made = Share(image)
    made.mount()
    yield made
    made.unmount()
    for client in made.clients:
        client.kill()
        client.communicate()


def test_a_file_that_was_replaced_or_removed_is_only_named(image: Path) -> None:
    with holding(os.open(image, os.O_RDWR)) as pid:
        assert examined(pid, image) == {}
        image.unlink()
        assert examined(pid, image) == {"vda": (Verdict.DOUBTFUL, f"{image} no longer exists, so the VM could not start again")}
        assert Examination(pid, {"vda": str(image)}, ["vda"], {}, True).examine_process(lambda _: None) == {}, (
            "the path is a guess"
        )
        image.write_bytes(bytes(4096))
        assert examined(pid, image) == {"vda": (Verdict.DOUBTFUL, f"{image} was replaced; the VM uses the former one")}


def test_a_file_is_dead_only_if_its_path_works(share: Share) -> None:
    with holding(os.open(share.path, os.O_RDWR)) as pid:
        share.order(disk.Manner.FAILS)
        assert examined(pid, share.path) == {}, "a new process would fail too"
        share.clients[0].kill()
        share.clients[0].wait()
        assert examined(pid, share.path) == {}
        share.unmount()
        share.mount()
        stale = "the VM has a stale file open (Transport endpoint is not connected); its path works"
        assert examined(pid, share.path, thorough=False) == {"vda": (Verdict.DEAD, stale)}
        share.order(disk.Manner.FAILS)
        assert all(verdict != Verdict.DEAD for verdict, _ in examined(pid, share.path).values())


def test_a_dead_medium_that_is_only_read_does_not_count(share: Share, image: Path) -> None:
    with holding(os.open(share.path, os.O_RDONLY), os.open(image, os.O_RDWR)) as pid:
        share.clients[0].kill()
        assert examined(pid, image) == {}


def test_a_file_that_hangs_holds_up_no_other_examination_and_may_answer_later(share: Share, image: Path) -> None:
    async def story(pid: int) -> None:
        def ask(path: Path) -> Request:
            return examiner.start_examination([pid, {"vda": str(path)}, [], {}, False])

        with contextlib.closing(Examiner("")) as examiner:
            waiting = ask(share.path)
            assert (await eventually(lambda: waiting.findings))["vda"][0] == Verdict.HANGS
            other = ask(image)
            await eventually(other.done.is_set)
            assert (other.findings, waiting.done.is_set()) == ({}, False)
            share.clients[0].send_signal(signal.SIGCONT)
            await eventually(waiting.done.is_set)
            assert waiting.findings == {}

    with holding(os.open(share.path, os.O_RDWR), os.open(image, os.O_RDWR)) as pid:
        share.clients[0].send_signal(signal.SIGSTOP)
        try:
            share.unmount()
            share.mount()
            asyncio.run(story(pid))
        finally:
            share.clients[0].send_signal(signal.SIGCONT)


def test_a_process_without_a_connection_to_its_server() -> None:
    async def findings(pid: int) -> Findings | None:
        with contextlib.closing(Examiner("")) as examiner:
            request = examiner.start_examination([pid, {}, [], {"vda": [[port, port]]}, False])
            await eventually(request.done.is_set)
            return request.findings

    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with holding(socket.create_connection(("127.0.0.1", port)).detach()) as pid:
            assert asyncio.run(findings(pid)) == {}
            server.accept()[0].close()
            assert asyncio.run(findings(pid)) == {"vda": [Verdict.DOUBTFUL, "QEMU has no connection to its server"]}
    assert asyncio.run(findings(pid)) is None, "the process has ended"
