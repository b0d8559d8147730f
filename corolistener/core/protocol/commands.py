"""Builds the shell commands that messages suggest to operators."""

import re
import shlex
from collections.abc import Mapping

MISSING_DISK = re.compile("Cannot access (storage|backing) file.*No such file|Storage (volume|pool) not found")
"""Matches libvirt's errors for a start whose definition names a disk that does not exist."""
MIGRATE_BUTTON = "Migrate on Cockpit's page Cluster"


def vm_command(words: str, name: str) -> str:
    """Return `corolistener vm WORDS NAME`, quoted for a shell. `words`: the verb and its options. The options come before the
    name, because a name that starts with a dash needs `--`, and options are not allowed after `--`."""
    return f"corolistener vm {words} {'-- ' if name.startswith('-') else ''}{shlex.quote(name)}"


def advice_to_migrate(name: str) -> str:
    """Return how the cluster moves a VM whose migration through libvirt is refused."""
    return f"use `{vm_command('migrate --to NODE', name)}`, or {MIGRATE_BUTTON}"


def vm_events_command(name: str) -> str:
    """Return the command that shows the events about a VM, quoted for a shell."""
    return f"corolistener events --vm={shlex.quote(name)}"


def virsh_command(words: str, name: str, more: str = "") -> str:
    """Return `virsh WORDS NAME MORE`, quoted for a shell, with the options before the name."""
    return f"virsh {words} {'-- ' if name.startswith('-') else ''}{shlex.quote(name)}{' ' if more else ''}{more}"


def advice_for_missing_disk(name: str, node: str) -> str:
    """Return the remedy if a VM's definition names a missing disk. `node` is the name of the VM's node."""
    return f"if the disk is missing, correct the definition with `{virsh_command('edit', name)}` on {node}, or restore the disk"


def config_push_command(path: str) -> str:
    """Return the command that puts a corosync.conf into force, quoted for a shell."""
    return f"corolistener config push {shlex.quote(path)}"


def node_argument(node_id: int, names: Mapping[int, str]) -> str:
    """Return the argument that selects this node and no other, quoted for a shell. `names`: the nodelist's names by id.

    The word is the node's name, or its id if the name could be read as something else: an id, an option, a list, another node.
    """
    name = names.get(node_id, "")
    others = {each for node, each in names.items() if node != node_id}
    if name not in {"", f"node {node_id}", *others} and not (name.isdigit() or name.startswith("-") or "," in name):
        return shlex.quote(name)
    word = str(node_id)
    while word in others:
        word = f"0{word}"  # still the same id, but no longer the name of another node
    return word
