"""Real programs in a notify.d: their order, their environment, and those that fail, hang or must not run."""

import asyncio
from pathlib import Path
from typing import Any

from corolistener.daemon.programs.notify import Notify, event_environment

CHANGE = {"event": "STATECHANGE", "quorate": False, "members": [1, 2]}


def install(path: Path, script: str, mode: int = 0o755) -> None:
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(mode)


def logged(directory: Path, lines: int, deadline_s: float = 60) -> list[tuple[str, str]]:
    """Handle one event, and return (program, why it failed) for each line of the log."""

    async def story() -> list[tuple[str, str]]:
        log: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        notify = Notify(directory, lambda code, **fields: log.put_nowait(fields), deadline_s)
        notify.queue_event(CHANGE)
        running = asyncio.create_task(notify.run())
        found = [await asyncio.wait_for(log.get(), 60) for _ in range(lines)]
        running.cancel()
        return [(each["program"].name, each.get("why", "")) for each in found]

    return asyncio.run(story())


def test_programs_run_in_the_order_of_the_c_locale(tmp_path: Path) -> None:
    for name in ("a", "B", "9", "9~", "9.dpkg-old", ".hidden"):
        install(tmp_path / name, "true")
    install(tmp_path / "README", "true", 0o644)
    install(tmp_path / "10", 'echo "$CMAN_NOTIFICATION $CMAN_NOTIFICATION_QUORUM $COROLISTENER_MEMBERS" >&2; exit 3')
    assert logged(tmp_path, 4) == [("10", "exit 3 CMAN_REASON_STATECHANGE 0 1 2"), ("9", ""), ("B", ""), ("a", "")]


def test_a_program_that_hangs_is_ended_and_an_untrusted_one_does_not_run(tmp_path: Path) -> None:
    install(tmp_path / "1", "exec sleep 600")
    install(tmp_path / "2", f"touch {tmp_path}/ran", 0o777)
    hung, untrusted = logged(tmp_path, 2, 0.1)
    assert hung == ("1", "ended after 0.1 s")
    assert "chmod go-w" in untrusted[1]
    assert not (tmp_path / "ran").exists()


def test_an_event_that_cman_did_not_have() -> None:
    assert event_environment({"event": "MASTER", "node": None}) == {"COROLISTENER_EVENT": "MASTER", "COROLISTENER_NODE": ""}
