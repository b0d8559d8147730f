"""Finds the libvirt URI by which this node reaches a VM."""

from corolistener.answers.status import Status
from corolistener.answers.vms import Vm
from corolistener.cli.common import session
from corolistener.effects.vm.settings import hypervisor_kind_of, migration_target
from corolistener.errors import RequestRefused
from corolistener.text import vm_text


def find_for_vm(config: str | None, name: str) -> str:
    """Return `[vms] uri` on the VM's host, and elsewhere the URI of migrations. Raises RequestRefused, ConfigError."""
    vm = session.require_vm(config, name)
    with session.open_reader(config) as daemon:
        status = daemon.status()
    if why := _why_host_is_unknown(vm, status):
        raise RequestRefused("refused", why)
    vms = session.load_settings(config).vms
    local = vms.uri or "qemu:///system"
    if vm["node"] == status["node"]["id"]:
        return local
    address = next(each["ip"] for each in status["nodes"] if each["id"] == vm["node"])
    try:
        return migration_target(vms.migrate_uri, hypervisor_kind_of(local), address).uri
    except ValueError as error:
        raise RequestRefused("refused", str(error)) from None


def _why_host_is_unknown(vm: Vm, status: Status) -> str:
    """Return why no host can be named for the VM, or ''. libvirt works on a held node."""
    names = vm_text.node_names(status["nodes"])
    if not status["quorate"]:
        return f"this node has no quorum, so it does not know where {vm['name']} is; see `corolistener status`"
    if vm["to"] is not None or vm["frozen"] or vm["state"] in ("lost", "starting", "in-doubt"):
        return f"{vm_text.status_line(vm, names)}; ask again later"
    if vm["state"] != "held" and not any(each["id"] == vm["node"] and each["member"] for each in status["nodes"]):
        return f"{vm['name']} is off, and its node {vm_text.node_name(names, vm['node'])} is away; bring that node back"
    return ""
