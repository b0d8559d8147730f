"""What `mirror discard` and `recover` would lose. Both override safety rule 52."""

from collections.abc import Collection, Iterator

from corolistener.answers.mirrors import MirroredDisk
from corolistener.answers.status import Status
from corolistener.core.protocol import commands
from corolistener.text import vm_text


def discard_warnings(mirror: MirroredDisk, node: int, names: dict[int, str]) -> list[str]:
    """Return which copy `mirror discard` destroys, and what that means for acknowledged writes."""
    staying, going = sorted(mirror["copies"], key=lambda each: each["node"] == node)
    loser = vm_text.node_name(names, node)
    winner = vm_text.node_name(names, staying["node"])
    if going["state"] == "kept":
        loss = f"acknowledged writes MAY BE LOST: all that only {loser} had at `recover --without`"
    elif mirror["sole"] == node:
        loss = f"acknowledged writes ARE LOST: all since the copy on {winner} fell behind"
    elif staying["disk"] == "up-to-date":
        loss = f"no acknowledged write is lost: the copy on {winner} is current"
    else:
        loss = f"acknowledged writes MAY BE LOST: the copy on {winner} is not known to be current"
    return [f"this destroys the copy of {mirror['name']} on {loser}, and replaces it by that on {winner}", loss]


def recovery_warnings(status: Status, without: Collection[int]) -> Iterator[str]:
    """Yield a line for each mirror that has a copy on these nodes. The cases are those of core/mirrors/row_changes."""
    names = vm_text.node_names(status["nodes"])
    for mirror in status.get("mirrors", ()):
        staying, going = sorted(mirror["copies"], key=lambda each: each["node"] in without)
        if going["node"] not in without or mirror["stage"] in ("creating", "removing"):
            continue
        name = mirror["name"]
        lost = vm_text.node_name(names, going["node"])
        survivor = vm_text.node_name(names, staying["node"])
        discard = f"`corolistener mirror discard {name} --on {commands.node_argument(going['node'], names)}`"
        if mirror["sole"] == staying["node"] and staying["primary"] and staying["disk"] == "up-to-date":
            continue
        if staying["node"] in without:
            yield f"the mirror {name} stays down: its copies are on {survivor} and {lost}"
        elif staying["disk"] in ("inconsistent", "diskless"):
            yield f"the mirror {name} stays down until {lost} returns: the copy on {survivor} is unusable"
        elif mirror["sole"] == going["node"]:
            yield f"the mirror {name} stays down: the copy on {survivor} is stale; wait for {lost}, or lose writes by {discard}"
        elif staying["failing"]:
            why = f"only the copy on {survivor} will count, and its disk FAILS"
            yield f"the mirror {name} stays down: {why}; the copy on {lost} is kept, and may have newer writes"
        elif staying["disk"] == "outdated" and mirror["sole"] != staying["node"]:
            why = f"the copy on {survivor} is marked OUTDATED"
            yield f"the mirror {name} LOSES any writes that only {lost} has: {why}; the other is kept until {discard}"
        else:
            yield f"the mirror {name} may lose writes that only {lost} has; that copy is kept until {discard}"
