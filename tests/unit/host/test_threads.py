"""Threads that hang: how many there can be, and how the program exits beside one."""

import asyncio
import gc
import subprocess
import sys
import threading

from corolistener.host.threads import ThreadLimit, await_shielded

PROGRAM = """
import os, runpy, threading
import corolistener.cli
from corolistener.host.threads import start_thread

class Freed:
    def __del__(self, write=os.write):
        write(2, b"the interpreter was torn down under a running thread")

def main():
    start_thread(threading.Event().wait)
    print("said")
    return 3

witness, corolistener.cli.main = Freed(), main
runpy.run_module("corolistener")
"""


def test_the_program_ends_with_its_output_and_status_and_frees_nothing() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (3, "said\n", "")


def test_a_call_that_hangs_counts_after_its_caller_has_given_up() -> None:
    mended = threading.Event()
    calls = []

    def hang():
        calls.append(None)
        return mended.wait(60)

    async def story():
        limit = ThreadLimit(2)
        for _ in range(10):
            caller = asyncio.create_task(limit.run_in_thread(hang))
            await asyncio.sleep(0)
            caller.cancel()
        mended.set()
        return await asyncio.gather(limit.run_in_thread(hang), limit.run_in_thread(hang))

    assert asyncio.run(story()) == [True, True]
    assert len(calls) <= 4


def test_a_call_that_fails_after_its_caller_was_cancelled_is_no_bug():
    reported = []

    async def story():
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: reported.append(context["message"]))
        call = loop.create_future()
        caller = asyncio.create_task(await_shielded(call))
        await asyncio.sleep(0)
        caller.cancel()
        await asyncio.wait({caller})
        call.set_exception(OSError())
        await asyncio.sleep(0)

    asyncio.run(story())
    gc.collect()
    assert not reported
