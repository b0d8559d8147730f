"""Compares the members' settings. Only settings that other members rely on are compared.

Each node reports these settings in its Hello. A difference affects no decision. A difference is logged and shown in the status,
because an operator would otherwise easily miss it while troubleshooting.

See safety rule 2.
"""

from corolistener.answers.status import Difference
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.protocol.log_codes import NoteCode

DEFAULT = "default"
"""The text that is shown for an unreported setting. Nodes do not report settings that have their default value."""
NO_VMS = "vms.enabled"
"""Only a member that ignores the table [vms] on purpose reports this setting."""


def find_setting_differences(s: MastershipScope) -> list[Difference]:
    """Return the settings in which other members differ from this node, ordered by node and setting.

    A member that reports no settings is skipped.
    """
    here = dict(s.config.relied_on)
    found: list[Difference] = []
    for node in s.group.present:
        there = dict(s.group.peers[node].relied_on)
        for setting in sorted({*here, *there}) if there and node != s.me else ():
            if setting.startswith("vms.") and (NO_VMS in here or NO_VMS in there):
                continue
            mine = here.get(setting, DEFAULT)
            its = there.get(setting, DEFAULT)
            if mine != its:
                found.append({"node": node, "setting": setting, "here": mine, "there": its})
    return found


def log_differences(s: MastershipScope) -> None:
    """Log the differences of each member once, and again when they change."""
    by_node: dict[int, list[str]] = {}
    for each in find_setting_differences(s):
        by_node.setdefault(each["node"], []).append(f"{each['setting']} is {each['there']} there and {each['here']} here")
    for node in s.group.present:
        if node in by_node:
            s.log_if_changed(f"differs-{node}", NoteCode.SETTINGS_DIFFER, node=node, why="; ".join(by_node[node]))
        else:
            s.out.told.pop(f"differs-{node}", None)
