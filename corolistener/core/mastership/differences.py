"""Compares the members' settings. Only settings that other members rely on are compared.

Each node reports these settings in its Hello. A difference affects no decision. A difference is logged and shown in the status,
because an operator would otherwise easily miss it while troubleshooting.

See safety rule 2.
"""

from dataclasses import dataclass

from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.ids import NodeId

DEFAULT = "default"
"""The text that is shown for an unreported setting. Nodes do not report settings that have their default value."""


@dataclass(frozen=True, slots=True)
class Difference:
    """A setting whose value differs between this node (`here`) and `node` (`there`).

    `setting` is the name of the setting in the form `table.key`, or `version` if the program versions differ.
    """

    node: NodeId
    setting: str
    here: str
    there: str

    def __str__(self) -> str:
        return f"{self.setting} is {self.there} there and {self.here} here"


def differences(s: MastershipScope) -> tuple[Difference, ...]:
    """Return the settings in which other members differ from this node, ordered by node and setting.

    A member that reports no settings runs an older version of the program, and is skipped.
    """
    here = dict(s.config.relied_on)
    found = []
    for node in s.group.present:
        there = dict(s.group.peers[node].relied_on)
        for setting in sorted({*here, *there}) if there and node != s.me else ():
            mine, its = here.get(setting, DEFAULT), there.get(setting, DEFAULT)
            if mine != its:
                found.append(Difference(node, setting, mine, its))
    return tuple(found)


def say(s: MastershipScope) -> None:
    """Log the differences of each member once, and again when they change."""
    by_node: dict[NodeId, list[str]] = {}
    for each in differences(s):
        by_node.setdefault(each.node, []).append(str(each))
    for node in s.group.present:
        if node in by_node:
            s.tell(f"differs-{node}", NoteCode.SETTINGS_DIFFER, node=node, why="; ".join(by_node[node]))
        else:
            s.out.told.pop(f"differs-{node}", None)
