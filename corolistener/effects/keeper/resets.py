"""When the watchdog resets this host, and the note by which the next boot knows that it did.

Many drivers cannot report a reset. So the keeper stores a note just before the reset is due, and removes it if the host lives
on. A host that loses its power, or that an agent switches off earlier, leaves no note.

A power loss between the note and the reset is reported as a reset too.
"""

import _thread
import contextlib
import json
import os
import time

from corolistener.effects.keeper import files, hold_files
from corolistener.effects.keeper.hold_files import Feeding, Reset

NOTE = "reset"
"""The file in the state directory."""
NO_DAEMON = "no-daemon"
NEAR_MS = 2000
"""The longest time before a reset at which the note is written."""
LATE_MS = 5000
"""A host that outlives its watchdog's timeout by this time is not being reset."""
LOOK_MS = 200
IDLE_MS = 2000


def ms_since_last_feed(run: str, feeding: Feeding) -> int:
    """Return the time since the last feed by the daemon or a keeper."""
    return files.now_ms() - max(feeding.fed_at, files.read_number(run, hold_files.FED) or 0)


def is_reset_near(feeding: Feeding, unfed: int) -> bool:
    """Return whether the device's timer runs out about now. A device with two rounds may reset the host after either."""
    round_ms = feeding.timeout_ms // feeding.rounds
    ends = (count * round_ms for count in range(1, feeding.rounds + 1))
    return any(end - min(NEAR_MS, round_ms // 3) <= unfed < end + LATE_MS for end in ends)


def _reset_reason(feeding: Feeding, unfed: int) -> str:
    """Return why the watchdog is not fed. The reason of a dead daemon is outdated if a keeper has fed the watchdog since."""
    current = feeding.starves_at >= files.now_ms() - unfed
    return feeding.starves if feeding.starves and current else NO_DAEMON


def reset_may_come(run: str) -> bool:
    """Return whether an armed watchdog may still reset this host."""
    feeding = hold_files.read_feeding(run)
    return (
        feeding is not None and feeding.timeout_ms > 0 and ms_since_last_feed(run, feeding) < feeding.timeout_ms + 2 * LATE_MS
    )


class Announcer:
    """Keeps the note up to date. It waits for the system disk, so it needs a thread of its own."""

    def __init__(self, run: str) -> None:
        self._run = run
        self._noted = ""
        """The state directory, while it has a note of this boot."""

    def start(self) -> None:
        """Start the thread. Raises RuntimeError."""
        _thread.start_new_thread(self._update_note_forever, ())

    def _update_note_forever(self) -> None:
        if (feeding := hold_files.read_feeding(self._run)) is not None and _read_note_fields(feeding.state).get(
            "boot"
        ) == _boot_id():
            self._noted = feeding.state
        while True:
            pause_ms = LOOK_MS
            with contextlib.suppress(OSError):  # without the note, only the explanation is lost
                pause_ms = self.update_note()
            time.sleep(pause_ms / 1000)

    def update_note(self) -> int:
        """Write or remove the note, and return the ms until the next look. Raises OSError."""
        feeding = hold_files.read_feeding(self._run)
        if feeding is None or not feeding.timeout_ms:
            self._withdraw_note()
            return IDLE_MS
        unfed = ms_since_last_feed(self._run, feeding)
        if not is_reset_near(feeding, unfed):
            self._withdraw_note()
        elif not self._noted:
            at = "{}-{:02}-{:02}T{:02}:{:02}:{:02}Z".format(*time.gmtime())  # strftime may look at /etc/localtime, with the GIL
            _write_note(feeding.state, Reset(at, _reset_reason(feeding, unfed)))
            self._noted = feeding.state
        safe_ms = feeding.timeout_ms // feeding.rounds // 2 - unfed
        return max(LOOK_MS, min(IDLE_MS, safe_ms))

    def _withdraw_note(self) -> None:
        if self._noted:
            remove_note(self._noted)
            self._noted = ""


def read_earlier_boot_note(state: str) -> Reset | None:
    """Return the note of an earlier boot. Blocks."""
    fields = _read_note_fields(state)
    if fields.get("boot") in (None, _boot_id()):
        return None
    return Reset(str(fields.get("at", "")), str(fields.get("why", "")))


def remove_note(state: str) -> None:
    """Remove the note for good. Blocks. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(f"{state}/{NOTE}")
        files.sync_directory(state)


def _boot_id() -> str:
    return files.BOOT.decode()


def _read_note_fields(state: str) -> dict[str, object]:
    try:
        return dict(json.loads(files.read_content(state, NOTE)))
    except (ValueError, TypeError):
        return {}


def _write_note(state: str, reset: Reset) -> None:
    descriptor = os.open(f"{state}/{NOTE}", os.O_WRONLY | os.O_CREAT | os.O_TRUNC | files.FLAGS, 0o600)
    try:
        os.write(descriptor, json.dumps({"boot": _boot_id(), "at": reset.at, "why": reset.why}).encode())
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    files.sync_directory(state)
