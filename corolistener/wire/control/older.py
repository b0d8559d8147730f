"""Makes the daemon of an earlier release look like the present one to the client, as needed during each package upgrade.

A key that the daemon does not send gets the empty value of its type (corolistener.answers). A key is never removed: if it is
renamed, the daemon sends both names, and RENAMED lists them.
"""

from __future__ import annotations

from corolistener.answers.typed import keys_of
from corolistener.errors import RequestRefused

TYPE_CHECKING = False  # avoids importing typing, which takes longer than a request to the daemon
if TYPE_CHECKING:
    from typing import Any, TypeVar

    from corolistener.answers.status import Status

    Frame = dict[str, Any]
    T = TypeVar("T")

RENAMED = {
    "status": (("ledger", "stable", "committed"),),
    "vms": (("vms", "copies", "instances"), ("vms.copies", "stray", "rogue")),
}
"""For each verb: the path of an object in the answer, and the two names of one of its keys. A path passes through arrays."""
TYPES = {
    "status": "status.Status",
    "vms": "vms.Vms",
    "plan": "vms.Plan",
    "layout": "vms.Layout",
    "failover": "vms.Failover",
    "info": "members.Info",
    "nodes": "members.Members",
    "services": "programs.Programs",
    "fence-confirm": "changes.Confirmed",
}
"""The answers that are completed, with their types in corolistener.answers. A type is imported when it is first needed."""
RESTART = "`systemctl restart corolistener` starts the installed version"


def complete_answer(verb: str, answer: Frame) -> Frame:
    """Add the keys that an older daemon has not sent to its answer, and return the answer."""
    if verb not in TYPES or "table" in answer:  # `status` with `table` has no other key
        return answer
    for path, old, new in RENAMED.get(verb, ()):
        for each in _objects_at_path(answer, path):
            if (old in each) != (new in each):
                each[old] = each[new] = each.get(new, each.get(old))
    module, _, name = TYPES[verb].partition(".")
    fill_missing_keys(getattr(__import__(f"corolistener.answers.{module}", fromlist=[name]), name), answer)
    return answer


def fill_missing_keys(kind: type[T], value: Any) -> T:
    """Add the missing keys to an object of the type `kind`, and to the objects in it. Returns the object."""
    for name, key in keys_of(kind).items():
        if key.required and name not in value:
            value[name] = None if key.nullable else key.kind()
        if key.nested is not None and (inner := value.get(name)) is not None:
            for each in inner if isinstance(inner, list) else [inner]:
                fill_missing_keys(key.nested, each)
    whole: T = value
    return whole


def _objects_at_path(answer: Frame, path: str) -> list[Frame]:
    found = [answer]
    for key in filter(None, path.split(".")):
        values = [each.get(key) for each in found]
        found = [one for value in values for one in (value if isinstance(value, list) else [value]) if isinstance(one, dict)]
    return found


def refusal_error(code: str, text: str) -> RequestRefused:
    """Return the error for a refused request. If the daemon does not know the verb, the text names the likely cause."""
    if code == "unknown-verb":
        text = f"{text}; if the daemon is older than this command, {RESTART}"
    return RequestRefused(code, text)


def check_arguments_supported(status: Status, verb: str, args: Frame) -> None:
    """Raise RequestRefused if the daemon with this status knows the verb, but would ignore or misread an argument."""
    if status["protocol"] < 4 and verb == "vm-set" and args.keys() & {"prefer", "failback"}:
        raise _daemon_too_old_error("knows no preferred nodes")
    if status["protocol"] < 10 and verb == "vm-set" and "boot_wait_s" in args:
        raise _daemon_too_old_error("knows no boot wait")
    if status["protocol"] != 1:
        return
    if verb == "journal-dump" and not args.get("secrets"):
        raise _daemon_too_old_error("can save a journal only with its passwords (--no-redact)")
    if verb == "node-add" and ("addresses" in args or "," in args["address"]):
        raise _daemon_too_old_error("can add only one node with one address at a time")


def _daemon_too_old_error(why: str) -> RequestRefused:
    return RequestRefused("bad-request", f"the daemon is older than this command, and {why}; {RESTART}")
