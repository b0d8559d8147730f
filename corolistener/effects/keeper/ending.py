"""Ends the service, in a child of the keeper, so that a hook that hangs cannot stop the keeper.

The child first kills the service, which must not wait for slow imports. Then it runs `let-go`, which verifies the kill and
releases the cloud IP and the locks. A bad update may have broken `let-go`, and a held host is not reset. So the child records a
successful kill by itself, and removes the cloud IP if `let-go` fails.
"""

import _signal  # type: ignore[import-not-found]
import json
import os
import subprocess
import sys
import time
from typing import Any

from corolistener.effects.keeper import files
from corolistener.effects.keeper.output import log_line
from corolistener.effects.service import processes
from corolistener.host import kernel, realtime

TOP = os.path.abspath(__file__).rpartition("/corolistener/")[0]
PYTHON = (sys.executable, "-I", "-S")
KILL_S = 2.0
LET_GO_S = 30.0
NOT_RUNNING = 3
DESCRIPTORS_MOST = 256


def end_service_and_exit(run: str, held: bytes, deadline: int) -> None:
    """End the service and exit, with status 0 if this node holds nothing any more."""
    status = 1
    try:
        os.closerange(3, DESCRIPTORS_MOST)  # the watchdog, corosync and the lock of the beats
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # only the keeper itself may hold its lock
        realtime.try_set_priority(0, realtime.PRIORITY)  # hooks and `let-go` must be on time, but must not delay a feed
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, (_signal.SIGIO,))
        processes.kill_marked(run, KILL_S / 8)
        plan = json.loads(held)
        if _run_kill_hooks(run, plan):
            write_number_or_log(run, files.KILLED, deadline)
        status = _run_let_go_command(held, deadline, plan["orderly_ms"])
        if status and plan.get("address") and files.read_number(run, files.DEADLINE) == deadline:
            _drop_address(plan)
    except Exception as error:  # noqa: BLE001 - the child must never return into the keeper's loop
        log_line(f"not released: {error!r}")
    finally:
        os._exit(status)


def write_number_or_log(run: str, name: str, number: int) -> None:
    """Write a number, or log why that failed."""
    try:
        files.write_number(run, name, number)
    except OSError as error:
        log_line(f"cannot write {name}: {error.strerror}")


def _run_kill_hooks(run: str, plan: dict[str, Any]) -> bool:
    """Return whether service and database are certainly stopped. Run the hooks' `kill`, and judge the result as effects/service
    does. Without such calls, the service must be stopped."""
    if not plan.get("kills"):
        return False
    service, *databases = _run_hooks_in_parallel(plan["kills"])
    if processes.kill_marked(run, KILL_S / 8) or any(code != 0 for code in databases):
        return False
    if service != 0 and plan.get("status"):
        return _run_hooks_in_parallel([plan["status"]]) == [NOT_RUNNING]
    return service == 0


def _run_hooks_in_parallel(calls: list[dict[str, Any]]) -> list[int | None]:
    """Run hooks in parallel. The code is None if a hook cannot run or takes too long."""
    hooks = [_start_hook(call) for call in calls]
    end = time.monotonic() + KILL_S
    for hook in filter(None, hooks):
        try:
            hook.wait(end - time.monotonic())
        except subprocess.TimeoutExpired:
            hook.kill()
    return [None if hook is None else hook.returncode for hook in hooks]


def _start_hook(call: dict[str, Any]) -> subprocess.Popen[bytes] | None:
    try:
        text = kernel.create_memory_file("input")
        os.pwrite(text, call["input"].encode(), 0)
        return subprocess.Popen(call["command"], env=call["environment"], stdin=text, cwd="/")
    except OSError as error:
        log_line(f"{call['command'][0]}: {error.strerror}")
        return None


def _run_let_go_command(held: bytes, deadline: int, orderly_ms: int) -> int:
    words = [*PYTHON, f"{TOP}/corolistener/__main__.py", "let-go", "--overdue", str(deadline)]
    return subprocess.run(words, input=held, timeout=orderly_ms / 1000 + LET_GO_S, check=False).returncode


def _drop_address(plan: dict[str, Any]) -> None:
    words = ["ip", "address", "flush", "dev", plan["device"], "to", plan["address"]]
    subprocess.run(words, timeout=KILL_S, check=False)
