"""Writes rare.json: the files that a node has only after a crash, a reset or a rollback. The first release lacks them."""

import json
import sys
import tempfile
from pathlib import Path

import corolistener


def written(directory):
    try:
        from corolistener.host.corosync_conf import Undone, Versions
    except ImportError:  # the first releases
        from corolistener.effects.confstore import Undone, Versions
    from corolistener.core.model.view import RingId
    from corolistener.effects.store.intake import Intake, Queued
    from corolistener.effects.store.last_words import WordsFile
    from corolistener.effects.store.record import Moment, Record

    event = Record(Moment(1.5, 2, RingId(8, 3)), "INFO", "master", (("node", "3"),), ("3",))
    intake = Intake(directory / "events")
    append_event = intake.append_event if hasattr(intake, "append_event") else intake.put  # up to 0.7.0
    append_event(Queued(4, "process", 5, event))
    words = WordsFile(str(directory), print)
    write_words = words.write_in_background if hasattr(words, "write_in_background") else words.put  # up to 0.7.0
    write_words({"boot": "b", "why": "the lease has ended"})
    words.close(60)
    for name in ("corosync.conf", "corosync.conf.6"):
        (directory / name).touch()
    Versions(directory / "corosync.conf").record(Undone(6, 5, (2,), 1.5))
    return {path.name: path.read_text().rstrip("\0") for path in sorted(directory.iterdir())}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir="/dev/shm") as work:
        found = written(Path(work)) if Path(corolistener.__file__).with_name("effects").joinpath("store").exists() else {}
    Path(sys.argv[1], "rare.json").write_text(json.dumps(found, indent=1) + "\n")
