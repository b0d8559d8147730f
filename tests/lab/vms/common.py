"""What a daemon knows about VMs, and the repair of a cluster that several tests share."""

import time
from datetime import datetime
from typing import Any

from corolistener.client import ClientError, connect_to_read
from corolistener.core.vms.pauses import YOUNG_MS
from corolistener.wire.control.frames import RUN_DIRECTORY
from lab.hypervisor import domain_xml
from lab.node import Node
from lab.stories import noted
from lab.vm_stories import Vms
from lab.waiting import wait_for

CALM = {"token": 3000, "coefficient": 0}
"""A lease that ends on a busy machine would abort a migration."""
UNDEFINE = "undefine --nvram --managed-save --snapshots-metadata --checkpoints-metadata"


def fetch_vms(node: Node) -> dict[str, Any]:
    """Return the daemon's answer to `vms`, as `vm list --json` prints it; without VMs and nodes if it does not answer.

    Tests poll this, and a process for each answer would keep a processor busy.
    """
    try:
        with connect_to_read(str(node.path(RUN_DIRECTORY))) as daemon:
            return daemon.request("vms")
    except ClientError:
        return {"vms": [], "nodes": []}


def vm_record(node: Node, name: str) -> dict[str, Any]:
    """Return the daemon's record of a managed VM, or {}."""
    return next((each for each in fetch_vms(node)["vms"] if each["name"] == name), {})


def holder(made: Vms, name: str) -> Node:
    """Wait until the cluster sees the VM running and not moving. Return its node."""

    def has_settled() -> Node | None:
        vm = vm_record(made.on[0], name)
        if vm and vm["state"] == "running" and vm["to"] is None and made.node(vm["node"]).on:
            return made.node(vm["node"])
        return None

    return wait_for(has_settled, f"{name} runs", 90, 0.2)


def with_devices(name: str, devices: str) -> str:
    """Return the lab's definition of a VM with more devices."""
    return domain_xml(name).replace("</devices>", f"{devices}</devices>")


def start_defined(made: Vms, node: Node, name: str, xml: str) -> None:
    """Start a VM with a new image and this definition. Return when the cluster manages it."""
    made.cluster.storage.create_image(name)
    node.hypervisor.define(name, xml)
    node.hypervisor.virsh("start", name)
    made.cared_for(name)


def await_mature_daemon(node: Node) -> None:
    """Wait until the daemon takes a new pause for the user's. A young daemon takes it for one of its predecessor."""
    stamp = noted(node, "hypervisor-connected")[-1].split()[0]
    mature_at = datetime.fromisoformat(stamp).timestamp() + YOUNG_MS / 1000 + 1
    time.sleep(max(0, mature_at - time.time()))


def restart_daemon(made: Vms, node: Node) -> None:
    """Kill a supervised daemon, and wait until the next one works."""
    connections = len(noted(node, "hypervisor-connected"))
    node.kill_daemon()
    wait_for(lambda: len(noted(node, "hypervisor-connected")) > connections and made.capable(node), "the daemon is back")


def restore_cluster(made: Vms) -> None:
    """Switch all nodes on, and delete all VMs."""
    nodes = made.cluster.nodes
    for node in nodes:
        made.power.switch_on(node)
    wait_for(lambda: all(map(made.capable, nodes)), "all nodes are back", every=0.1)
    wait_for(lambda: _delete_some_vms(made), "the VMs of the last test are gone", every=0.3)
    wait_for(lambda: all(map(sees_room_everywhere, nodes)), "all nodes take VMs", every=0.1)


def sees_room_everywhere(node: Node) -> bool:
    hosts = fetch_vms(node)["nodes"]
    return bool(hosts) and all(each["takes"] and each["memory_mib"] for each in hosts)


def _delete_some_vms(made: Vms) -> bool:
    """Return whether no VM was left. The ledger keeps a VM that no libvirt has defined until it is told to forget it."""
    defined = {node: node.hypervisor.states() for node in made.on}
    for node, names in defined.items():
        delete_vms(node, *names)
    if any(defined.values()):
        return False
    managed = fetch_vms(made.on[0])["vms"]
    for vm in managed:
        made.on[0].cli("vm", "forget", vm["name"], check=False)
    return not managed


def delete_vms(node: Node, *names: str) -> None:
    if names:
        node.hypervisor.ask("; ".join(f'destroy "{name}"; {UNDEFINE} "{name}"' for name in names))
