"""The names that earlier releases used in the log and in stories. They stay valid beside the present names.

wire/control/older does the same for the answers of the daemon. tests/released fails if a name of a release is gone.
"""

import re

Fields = tuple[tuple[str, str], ...]

CODES = {"vm-rogue": "vm-stray", "node-maintenance": "node-excused", "settings-warning": "settings"}
"""The former code of each renamed log code. The log has a line with each code, and `events --code` accepts both."""
FIELDS = {"vm-failed": {"operation": "deed"}}
"""The former name of each renamed field, by log code. A log entry has both fields."""
UNUSED_CODES = {"config-refused": (), "ledger-differs": (), "message-too-long": ("why",), "old-protocol": ("nodes",)}
"""Log codes that are never written, with their fields. `events --code` accepts them."""

ORDERS = {"excuse": "maintenance", "wish": "policy"}
FAULTS = {"operator-excuses": "operator-drains"}
CONDITIONS = {"chapter-on-the-wire": "term-on-the-wire"}
"""ORDERS, FAULTS and CONDITIONS map the former words of stories to the present words."""
OUTPUT = {
    " node-excused ": " node-maintenance ",
    " vm-stray ": " vm-rogue ",
    " deed=": " operation=",
    " not-excused ": " not-in-maintenance ",
    r" ineligible (node=\d+) why=no more$": r" eligible \1",
    r" Spare(?=\()": " CancelFence",
    r" Restamp(?=\()": " BumpVersion",
    "; no copy": "; no instance",
}
"""Maps patterns of former texts in the expected output of stories to the present texts."""


def with_former_fields(code: str, fields: Fields) -> Fields:
    """Return the fields of a log entry, followed by the renamed fields under their former names."""
    renamed = FIELDS.get(code, {})
    return (*fields, *((renamed[name], value) for name, value in fields if name in renamed))


def with_present_names(lines: list[str]) -> list[str]:
    """Return the expected output of a story with the present names."""
    for old, new in OUTPUT.items():
        lines = [re.sub(old, new, line) for line in lines]
    return lines
