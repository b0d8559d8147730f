"""Runs external programs (hooks, fence agents), reads their stderr, and terminates them with their child processes.

A program runs in its own session, with a minimal environment and no terminal. It inherits neither our file descriptors nor our
protection from the OOM killer. Its stdout is discarded by default. The program must exit, but may leave background processes
running. If the calling task is cancelled, the program's process group gets SIGTERM, and SIGKILL after GRACE_S.
"""

import asyncio
import errno
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import corolistener
from corolistener.host import kernel
from corolistener.host.threads import await_shielded

GRACE_S = 2.0
DEATH_S = 1.0
"""How long to wait for a killed process to exit. A process that is stuck in the kernel is abandoned after this time."""
SILENCE_S = 0.2
"""How long to wait for stderr to close after a program has exited. Its background processes may keep stderr open forever."""
STDERR_BYTES = 4096
STDOUT_BYTES = 1 << 24
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8"}
REMEDIES = {
    errno.ENOENT: "does not exist (or the interpreter in its first line does not): install it, or name another",
    errno.EACCES: "may not be executed: chmod +x it, or name another",
    errno.ENOEXEC: "is not a program: it needs a first line such as #!/bin/sh",
}


class Programs:
    """Tracks the programs that an effect has started, until they have exited and their stderr is closed."""

    def __init__(self) -> None:
        self._programs: set[Program] = set()

    def __len__(self) -> int:
        return len(self._programs)

    async def run(
        self,
        argv: Sequence[str],
        environment: Mapping[str, str],
        stdin: bytes,
        ended: "Callable[[Program], None]" = lambda program: None,
        stdout: int = subprocess.DEVNULL,
    ) -> "Program":
        """Run a program to completion, with `environment` added to ENVIRONMENT. Raises OSError if it cannot be run.

        The callback `ended` is called after the program has exited, even if this call is cancelled.
        """
        loop = asyncio.get_running_loop()
        given_up: asyncio.Future[None] = loop.create_future()
        conducting = loop.create_task(self._start_and_supervise(argv, ENVIRONMENT | dict(environment), stdin, stdout, given_up))
        try:
            return await await_shielded(conducting)
        except asyncio.CancelledError:
            given_up.set_result(None)
            await _await_despite_cancellation(conducting)
            raise
        finally:
            if conducting.done() and not conducting.cancelled() and conducting.exception() is None:
                ended(conducting.result())

    async def run_with_output(self, argv: Sequence[str], stdin: bytes) -> "tuple[Program, str]":
        """Like `run`, but also return the program's standard output, up to STDOUT_BYTES."""
        descriptor = kernel.create_memory_file("output")
        try:
            program = await self.run(argv, {}, stdin, stdout=descriptor)
            return program, os.pread(descriptor, min(os.fstat(descriptor).st_size, STDOUT_BYTES), 0).decode(errors="replace")
        finally:
            os.close(descriptor)

    async def _start_and_supervise(
        self, argv: Sequence[str], environment: Mapping[str, str], stdin: bytes, stdout: int, given_up: "asyncio.Future[None]"
    ) -> "Program":
        program = Program(argv, environment, stdin, stdout)
        self._programs.add(program)
        program.silent.add_done_callback(lambda _: self._programs.discard(program))
        try:
            await asyncio.wait((program.exited, given_up), return_when=asyncio.FIRST_COMPLETED)
            if not program.exited.done():
                await _terminate_group(program)
            await asyncio.wait((program.silent,), timeout=SILENCE_S)
        finally:
            if not program.exited.done():  # the event loop is shutting down, or the process is stuck in the kernel
                program.signal_group(signal.SIGKILL)
                await asyncio.wait((program.exited,), timeout=DEATH_S)
                program.close()
        return program

    def close(self) -> None:
        """Close the stderr pipes of programs that have exited. Their background processes keep running."""
        for program in list(self._programs):
            if program.exited.done():
                program.close()


def own_command_line(settings_path: str | None) -> list[str]:
    """Return the command line that runs this installation of corolistener with these settings, without a verb."""
    words = [sys.executable, "-I", "-S", str(Path(corolistener.__file__).with_name("__main__.py"))]
    if settings_path:
        words += ["--config", str(Path(settings_path).absolute())]
    return words


def explain_start_error(error: OSError, table: str) -> str:
    """Explain why a program cannot be run, and how to fix that. `table` is the settings section that names the program."""
    known = REMEDIES.get(error.errno or 0)
    if known is None:
        return f"cannot be run: {error.strerror}"
    return f"{known} in {table}" if known.endswith("another") else known


def describe_exit(code: int) -> str:
    """Describe how a program terminated: with an exit status, or by a signal."""
    return f"signal {-code}" if code < 0 else f"exit {code}"


class Program:
    """A running program and the tail of its stderr output. The constructor starts the program or raises OSError.

    - `exited`: a future that completes when the program has exited.
    - `code`: the return code after the exit, as in `subprocess`.
    - `silent`: a future that completes when all processes have closed the stderr pipe.

    We do not use asyncio's subprocess support, which needs several loop iterations to start a program. If the start is
    cancelled in that time, asyncio kills the program but not the rest of the process group.
    """

    def __init__(
        self, argv: Sequence[str], environment: Mapping[str, str], stdin: bytes, stdout: int = subprocess.DEVNULL
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self.exited: asyncio.Future[None] = self._loop.create_future()
        self.silent: asyncio.Future[None] = self._loop.create_future()
        self.code = -signal.SIGKILL
        self._tail = b""
        self._stderr, theirs = os.pipe()
        os.set_blocking(self._stderr, False)
        try:
            with _open_as_memory_file(stdin) as facts:
                self._process = subprocess.Popen(
                    argv,
                    stdin=facts,
                    stdout=stdout,
                    stderr=theirs,
                    cwd="/",
                    env=environment,
                    start_new_session=True,
                )
        except OSError:
            os.close(self._stderr)
            raise
        finally:
            os.close(theirs)
        _allow_oom_kill(self._process.pid)
        try:
            self._watched = kernel.Process(self._process.pid)
        except OSError:  # the caller is told that the program cannot be run, so it must not go on; `subprocess` reaps it later
            self.signal_group(signal.SIGKILL)
            os.close(self._stderr)
            raise
        self._watched.call_on_exit(self._loop, self._on_exit)
        self._loop.add_reader(self._stderr, self._read_stderr)

    def signal_group(self, number: int) -> bool:
        """Send a signal to the process group. Returns False if the group is empty.

        The group id stays valid after the program has exited, because the kernel does not reuse it while the group has members.
        """
        try:
            os.killpg(self._process.pid, number)
        except ProcessLookupError:
            return False
        return True

    def stderr_lines(self) -> list[str]:
        """Return the non-empty lines in the last STDERR_BYTES of stderr, without control characters."""
        lines = self._tail.decode("utf-8", "replace").splitlines()
        return list(filter(None, ("".join(char for char in line if char.isprintable()).strip() for line in lines)))

    def last_stderr_line(self) -> str:
        """Return the last non-empty line of stderr, or ''."""
        return next(reversed(self.stderr_lines()), "")

    def close(self) -> None:
        """Stop reading. A process that still writes to stderr gets SIGPIPE."""
        if not self.exited.done():
            self._watched.close()
            self.exited.cancel()
        if not self.silent.done():
            self._loop.remove_reader(self._stderr)
            os.close(self._stderr)
            self.silent.set_result(None)

    def _on_exit(self) -> None:
        self._watched.close()
        self.code = self._process.wait()
        self.exited.set_result(None)

    def _read_stderr(self) -> None:
        said = os.read(self._stderr, 1 << 16)
        self._tail = (self._tail + said)[-STDERR_BYTES:]
        if not said:
            self._loop.remove_reader(self._stderr)
            os.close(self._stderr)
            self.silent.set_result(None)


def _allow_oom_kill(pid: int) -> None:
    """Allow the OOM killer to kill a program. The program would otherwise inherit the protection of our systemd unit."""
    try:
        with open(f"/proc/{pid}/oom_score_adj", "w") as setting:
            setting.write("0")
    except OSError:
        pass  # the process has already exited


async def _terminate_group(program: Program) -> None:
    """Terminate a program and its process group: first with SIGTERM, then with SIGKILL."""
    program.signal_group(signal.SIGTERM)
    if not await _wait_for_group_exit(program, GRACE_S):
        program.signal_group(signal.SIGKILL)
        await _wait_for_group_exit(program, DEATH_S)


async def _wait_for_group_exit(program: Program, limit_s: float) -> bool:
    """Wait for the whole process group to exit. Returns False on timeout."""
    loop = asyncio.get_running_loop()
    end = loop.time() + limit_s
    while not (program.exited.done() and not program.signal_group(0)):
        if loop.time() >= end:
            return False
        await asyncio.sleep(0.01)
    return True


async def _await_despite_cancellation(task: "asyncio.Task[Program]") -> None:
    """Wait until the task ends, and ignore further cancellations, because the caller needs the task to be finished."""
    while not task.done():
        try:
            await asyncio.wait((task,))
        except asyncio.CancelledError:
            pass
    if not task.cancelled():
        task.exception()  # the caller was cancelled, so ignore any error; asyncio would otherwise log it


@contextmanager
def _open_as_memory_file(content: bytes) -> Iterator[int]:
    """Return a descriptor from which a child process reads `content`. It is not a pipe, because a full pipe would block us."""
    descriptor = kernel.create_memory_file("facts")
    try:
        os.write(descriptor, content)
        os.lseek(descriptor, 0, os.SEEK_SET)
        yield descriptor
    finally:
        os.close(descriptor)
