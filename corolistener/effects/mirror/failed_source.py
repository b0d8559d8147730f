"""The handler's note that a disk has failed while it fed a resync (safety rule 52, point 12).

The note is a copy of the resource's record, and outlasts a boot. The functions block, and raise OSError.
"""

import json
from pathlib import Path

from corolistener.core.model.mirrors import Mirror
from corolistener.effects.mirror import names
from corolistener.ids import NodeId

WHY = "it has failed during a resync, and may lack the writes of that moment; `corolistener mirror repair` accepts that"


def awaits_repair(row: Mirror, me: NodeId) -> bool:
    """Return whether the note is about this copy, and no `mirror repair` has followed."""
    side = row.side(me)
    present = {"id": row.id, "serial": side.serial, "repairs": side.repairs}
    try:
        noted = json.loads(_path(row.name).read_text())
    except FileNotFoundError:
        return False
    except ValueError:  # the power failed while the handler wrote
        _path(row.name).write_text(json.dumps(present))
        return True
    return all(noted.get(key) == value for key, value in present.items())


def forget(name: str) -> None:
    _path(name).unlink(missing_ok=True)


def _path(name: str) -> Path:
    return names.STATE / f"{names.resource(name)}.failed-source"
