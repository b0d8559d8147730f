"""The fence agents that do not power a node off. Their success does not prove that the node's VMs have stopped."""

from pathlib import PurePath

POWERLESS = frozenset(
    f"fence_{name}"
    for names in (
        "scsi mpath gnbd",  # revoke the access to disks
        "brocade mcdata vixel sanbox2 cisco_mds ifmib aws_vpc_net",  # disable ports of a network
        "manual ack_manual pcmk kdump heuristics_ping dummy compute evacuate",  # switch nothing
    )
    for name in names.split()
)


def is_powerless(program: str) -> bool:
    """Return whether the path or name is that of an agent which cuts no power."""
    return PurePath(program).name in POWERLESS
