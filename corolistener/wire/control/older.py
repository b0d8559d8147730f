"""Makes the daemon of the previous release look like the present one to the client, as needed during each package upgrade.

A key that the daemon does not send gets the empty value of its type (corolistener.answers).
"""

from __future__ import annotations

from corolistener.answers.typed import keys_of
from corolistener.errors import RequestRefused

TYPE_CHECKING = False  # avoids importing typing, which takes longer than a request to the daemon
if TYPE_CHECKING:
    from typing import Any, TypeVar

    Frame = dict[str, Any]
    T = TypeVar("T")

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


def refusal_error(code: str, text: str) -> RequestRefused:
    """Return the error for a refused request. If the daemon does not know the verb, the text names the likely cause."""
    if code == "unknown-verb":
        text = f"{text}; if the daemon is older than this command, {RESTART}"
    return RequestRefused(code, text)
