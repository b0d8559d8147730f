"""What a host takes with it of the mirrors, for `leave` and `node remove`."""

from collections.abc import Sequence

from corolistener.answers.mirrors import MirroredDisk
from corolistener.effects.mirror.names import PREFIX
from corolistener.text import vm_text

WORTHLESS = ("behind", "kept", "failed", "missing")
"""The states of a copy on which no VM could run."""


def why_host_is_needed(mirrors: Sequence[MirroredDisk], node: int, name: str) -> str:
    """Return why the mirrors need this host, or ''."""
    needed = [each["name"] for each in _mirrors_on_node(mirrors, node) if _needs_node(each, node)]
    if not needed:
        return ""
    why = f"no host but {name} is known to have a current copy of {vm_text.join_words(needed)}"
    mend = "keep both hosts running until `corolistener mirror list` shows two current copies"
    return f"{why}: {mend}; --force leaves these disks unusable"


def describe_leftover_data(mirrors: Sequence[MirroredDisk], node: int, name: str) -> str:
    """Return what stays on the disks of a removed host, or ''."""
    held = [each["name"] for each in _mirrors_on_node(mirrors, node)]
    if not held:
        return ""
    return f"the data of {vm_text.join_words(held)} stays on {name}, in the logical volumes {PREFIX}*: `lvremove` deletes them"


def _mirrors_on_node(mirrors: Sequence[MirroredDisk], node: int) -> list[MirroredDisk]:
    return [mirror for mirror in mirrors if any(copy["node"] == node for copy in mirror["copies"])]


def _needs_node(mirror: MirroredDisk, node: int) -> bool:
    if mirror["stage"] in ("creating", "removing"):
        return False
    if mirror["sole"] is not None:
        return mirror["sole"] == node
    staying, going = sorted(mirror["copies"], key=lambda each: each["node"] == node)
    return staying["state"] != "current" and going["state"] not in WORTHLESS
