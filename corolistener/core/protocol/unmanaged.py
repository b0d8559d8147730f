"""Why a node does not manage a VM, and what changes that.

Reports carry only these texts, also those of earlier releases. So no text may change.
"""

from corolistener.core.protocol import commands

LET_GO = "its metadata says manage no"
NOT_TAGGED = "its metadata does not say manage yes"
NOT_SHARED = "not on shared storage"
"""A colon and the disk or device follow."""
DEVICE = "a device of the node"
"""The kind of the device follows, in brackets."""


def describe_reason(why: str) -> str:
    """Return why a VM is not protected, for a reader. An empty `why` is that of a VM which the cluster would adopt."""
    what = why.removeprefix(f"{NOT_SHARED}: ")
    if what.startswith(DEVICE):
        return f"it has a device of its host{what.removeprefix(DEVICE)}"
    if is_bound_to_its_node(why):
        return f"{what.rpartition(': ')[2]} is {NOT_SHARED}"
    return why or "it has not run in the cluster yet"


def is_bound_to_its_node(why: str) -> bool:
    return why.startswith(NOT_SHARED)


def adoption_advice(name: str) -> str:
    """Return the advice for a name that the cluster does not know."""
    start = commands.virsh_command("start", name)
    return f"if it is only defined in libvirt, run `{start}` on its host: the cluster adopts a VM when it runs"


def advice_for_unmanaged_vm(name: str, why: str, node: str = "") -> str:
    """Return what makes the cluster manage the VM. `node`: the name of the VM's node, or '' for this node."""
    there = f" on {node}" if node else ""
    if not why:
        return f"`{commands.virsh_command('start', name)}`{there} starts it, and it is protected from then on"
    if why.startswith(f"{NOT_SHARED}: {DEVICE}"):
        return f"to protect it, remove that device from the VM's definition{there}"
    if is_bound_to_its_node(why):
        return f"move that disk or backing file to the shared storage{there}, or remove it from the VM's definition"
    way = f"`{commands.vm_command('set --manage yes', name)}` changes that"
    return f"{way} if you run it{there}" if node else way
