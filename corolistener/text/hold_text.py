"""The sentences about holds and resets. `status` needs them when other modules are broken, so this one imports little."""

from corolistener.answers.status import Status

OWN = {
    "ready": "ready: the VMs here would outlive this daemon",
    "holds": "in use: the VMs here run on without a lease",
    "waits": "the keepers have not confirmed it yet",
    "unconfirmed": "the keepers do not confirm it",
    "mixed": "none until all nodes are present with a release that has holds",  # only a daemon of 0.8.0 sends it
    "none": "none: the VMs here depend on this daemon",
}
"""The text for each state of this node's hold (core/hold/hold_status)."""
RESETS = {
    "no-daemon": "no daemon worked, and the hold had ended or was off",
    "broken": "the daemon had found a bug, and had stopped making decisions",
    "drill": "a drill tested the reset",
    "isolation": "the node was isolated, and had to discard the pending writes of its VMs",
    "xapi": "the host had no lease in xapi mode, or had to fence itself",
    "service": "the node had no lease, and could not confirm that its service had stopped",
    "poison": "the node had not given its VMs up in time",
    "vms": "the node had no lease, and could not confirm that its VMs had stopped",
    "unknown": "the reason is not known; the kernel or the system disk may have hung",
}
"""The text for each reason of a past reset (effects/keeper/resets)."""
HELD = "is held: its daemon does not work, and its VMs run on unattended"
MAY_BE_HELD = "has no working daemon, and this node's keeper cannot tell whether its VMs run: see `virsh list` there"
OF_VM = "its node has no working daemon; the VM runs on unattended"
REPAIR = "repair the daemon, do not reboot"
DANGER = "a reboot of another host or of the switch, or a restart of corosync, can reset a held host"


def held_nodes(status: Status) -> list[int]:
    """Return the held nodes."""
    return [node["id"] for node in status["nodes"] if node.get("held")]


def held_node_advice(word: str, can_fence: bool = True) -> str:
    """Return the advice about a held node. `word`: the node as an argument of a command."""
    when = "" if can_fence else "and once enough daemons work, "
    give_up = f"`corolistener fence {word}` gives its VMs up, and restarts them elsewhere"
    return f"{REPAIR}: {DANGER}; only if you cannot repair it, {when}{give_up}"


def describe_reset(at: str, why: str) -> str:
    """Describe the reset before this boot."""
    when = f"at {at}" if at else "before this boot"
    return f"the watchdog reset this host {when}: {RESETS.get(why, why)}"
