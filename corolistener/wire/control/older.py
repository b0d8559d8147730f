"""Makes the daemon of an earlier release look like the present one to the client, as needed during each package upgrade.

A key that is added to an answer needs an entry in ADDED. A key is never removed: if it is renamed, the daemon sends both names,
and RENAMED lists them.
"""

from __future__ import annotations

from corolistener.errors import RequestRefused
from corolistener.wire.control.frames import VERBS

TYPE_CHECKING = False  # avoids importing typing, which takes longer than a request to the daemon
if TYPE_CHECKING:
    from typing import Any

    Frame = dict[str, Any]

RENAMED = {
    "status": (("ledger", "stable", "committed"),),
    "vms": (("vms", "copies", "instances"), ("vms.copies", "stray", "rogue")),
}
"""For each verb: the path of an object in the answer, and the two names of one of its keys. A path passes through arrays."""
ADDED: dict[str, dict[str, Frame]] = {
    "status": {
        "": {
            **dict.fromkeys(("level", "foreign", "unusable", "hook", "rolled_back")),
            **dict.fromkeys(("held_back_by", "differences", "missing_links"), ()),
            "corosync_stopped": False,
        },
        "nodes": dict.fromkeys(("unable", "fences", "watchdog_ms")),
        "address": {"appeared": ()},
        "ledger": dict.fromkeys(("doubt", "waits", "owner")),
        "owed": {"agent_waits_ms": 0},
    },
    "vms": {
        "vms": {
            **dict.fromkeys(("uuid", "pause", "unmanaged", "unkept", "agent_said", "bound", "advice"), ""),
            "lacks": (),
            "others": (),
        },
        "nodes": {"blocked": (), "lacks": None},
        "unmanaged": {"node": None},
    },
    "fence-confirm": {"": {"wait_ms": 0}},
}
"""For each verb and path: the keys that an older daemon does not send, with values that mean "nothing is known"."""
RESTART = "`systemctl restart corolistener` starts the installed version"


def complete(verb: str, answer: Frame) -> Frame:
    """Add the keys that an older daemon has not sent to its answer, and return the answer."""
    if "table" in answer:  # `status` with `table` has no other key
        return answer
    for path, old, new in RENAMED.get(verb, ()):
        for each in _objects(answer, path):
            if (old in each) != (new in each):
                each[old] = each[new] = each.get(new, each.get(old))
    for path, keys in ADDED.get(verb, {}).items():
        for each in _objects(answer, path):
            each.update({key: [] if value == () else value for key, value in keys.items() if key not in each})
    return answer


def _objects(answer: Frame, path: str) -> list[Frame]:
    found = [answer]
    for key in filter(None, path.split(".")):
        values = [each.get(key) for each in found]
        found = [one for value in values for one in (value if isinstance(value, list) else [value]) if isinstance(one, dict)]
    return found


def refusal(verb: str, code: str, text: str) -> RequestRefused:
    """Return the error for a refused request. If only the daemon does not know the verb, the text names the cause."""
    return _too_old(code, f"does not know {verb!r}") if code == "unknown-verb" and verb in VERBS else RequestRefused(code, text)


def check(status: Frame, verb: str, args: Frame) -> None:
    """Raise RequestRefused if the daemon with this status knows the verb, but would ignore or misread an argument."""
    if status.get("protocol") != 1:
        return
    if verb == "journal-dump" and not args.get("secrets"):
        raise _too_old("bad-request", "can save a journal only with its passwords (--no-redact)")
    if verb == "node-add" and ("addresses" in args or "," in args["address"]):
        raise _too_old("bad-request", "can add only one node with one address at a time")


def _too_old(code: str, why: str) -> RequestRefused:
    return RequestRefused(code, f"the daemon is older than this command, and {why}; {RESTART}")
