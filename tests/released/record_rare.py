"""Writes rare.json: the files that a node has only after a crash, a reset or a rollback."""

import json
import sys
import tempfile
from pathlib import Path


def written(directory):
    from corolistener.core.model.view import RingId
    from corolistener.effects.store.intake import Intake, Queued
    from corolistener.effects.store.last_words import WordsFile
    from corolistener.effects.store.record import Moment, Record
    from corolistener.host.corosync_conf import Undone, Versions

    event = Record(Moment(1.5, 2, RingId(8, 3)), "INFO", "master", (("node", "3"),), ("3",))
    intake = Intake(directory / "events")
    intake.append_event(Queued(4, "process", 5, event))
    words = WordsFile(str(directory), print)
    words.write_in_background({"boot": "b", "why": "the lease has ended"})
    words.close(60)
    for name in ("corosync.conf", "corosync.conf.6"):
        (directory / name).touch()
    Versions(directory / "corosync.conf").record(Undone(6, 5, (2,), 1.5))
    return {path.name: path.read_text().rstrip("\0") for path in sorted(directory.iterdir())}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir="/dev/shm") as work:
        found = written(Path(work))
    Path(sys.argv[1], "rare.json").write_text(json.dumps(found, indent=1) + "\n")
