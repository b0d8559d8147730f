"""What counts as the progress of a start, on a real process with QEMU's command line."""

import subprocess
import uuid

from corolistener.daemon.node.slow_starts import Work, read_qemu_work


def test_a_process_makes_progress_while_it_reads() -> None:
    which = str(uuid.uuid4())
    argv = ["sh", "-c", "echo; while read line; do echo; done", "-name", "guest=web", "-uuid", which]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def after(text: str) -> Work:
            print(text, file=process.stdin, flush=True)
            assert process.stdout.readline()
            return read_qemu_work(which)

        assert process.stdout.readline()
        first = after("")
        assert first.has_progressed_since(None)
        assert not after("a timer").has_progressed_since(first)
        assert after("x" * 512).has_progressed_since(first)
    assert read_qemu_work(which) is None


def test_computing_is_progress_too() -> None:
    assert Work(7, 0, 1.0).has_progressed_since(Work(7, 0, 0.5))
    assert not Work(7, 0, 0.51).has_progressed_since(Work(7, 0, 0.5))
