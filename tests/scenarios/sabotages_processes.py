"""Sabotages of the rules about processes in the group: only one process of a node is its daemon, and it may hang."""

from typing import Any

from corolistener.core.membership.group import Group
from corolistener.core.membership.processes import Processes

PROCESSES: dict[str, list[tuple[Any, str, Any]]] = {
    "any process of a node is its daemon": [(Processes, "sift", lambda self, event, out: (event,))],
    "a hung daemon counts as present": [(Group, "declared_absent", Group.lose)],
}
