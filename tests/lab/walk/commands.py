"""Types one step, and notes in it what its success may change. A verb with a v in front is virsh's, where we have one too."""

import os
import re
from xml.etree import ElementTree

from lab.hypervisor import MONITORS
from lab.machine import SHARED, poll
from lab.stories import status
from lab.walk import looking
from lab.walk.model import ANY, SNAPSHOT, Vm
from lab.walk.site import BIN, JOBS, corolistener, shell

MIGRATION_FLAGS = {
    "": "",
    "p": "--persistent --undefinesource",
    "k": "--persistent",
    "t": "--p2p --persistent --undefinesource",
}
"""By the letter after the + in `vmigrate n2+p`."""
RESTART = "1 corolistener.service restart running\n"
REBOOT = "1 corolistener.service stop running\n2 shutdown.target start waiting\n3 reboot.target start waiting\n"
HALT_S = 400


def type_on_vm(site, model, step):
    """Return the exit status and the output. virsh is typed on the host that `vm list` names."""
    vm = model.vms[step.lane]
    nodes = site.working_nodes(model)
    renames = [each.argument for each in model.steps if (each.lane, each.verb, each.status) == (vm.key, "rename", 0)]
    name = renames[-1] if renames else vm.known["name"]
    allowed = model.allowed_values(vm)
    if (ours := _our_command(step, name, allowed)) is not None:
        words, step.writes = ours
        return corolistener(nodes[len(model.steps) % len(nodes)], f"vm {words}")
    row = looking.rows_by_uuid(nodes).get(vm.uuid)
    node = site.nodes[vm.known["node"] if row is None else row["node_name"]]
    if node not in nodes:
        return 1, "its host is off"
    match step.verb:
        case "revert":
            return _revert(node, step, name, allowed)
        case "commit":
            return _commit(node, step, name)
        case "clone":
            return _clone(model, node, name, step.argument)
        case "shutdown":
            return _shut_down(node, step, vm, allowed)
    text, step.writes = _change_of_state(step, name, allowed) or _other_virsh_command(site, step, vm, name)
    return shell(node, text)


def _states_after_start(allowed):
    return {"running", "paused"} if "saved" in allowed["state"] else {"running"}


def _states_after_stop(allowed):
    return {"off", "saved"} if "saved" in allowed["state"] else {"off"}


def _our_command(step, name, allowed):
    argument = step.argument
    match step.verb:
        case "start":
            return f"start {name}", {"state": _states_after_start(allowed), "node": {ANY}}
        case "starton":
            return f"start {name} --on {argument}", {"state": _states_after_start(allowed), "node": {argument}}
        case "stop":
            return f"stop {name}", {"state": _states_after_stop(allowed)}
        case "kill":
            return f"stop {name} --force", {"state": _states_after_stop(allowed)}
        case "restart":
            return f"restart {name}", {"state": {"running"}, "node": {ANY}}
        case "migrate":
            return f"migrate {name} --to {argument}", {"node": {argument}}
        case "relocate":
            return f"relocate {name} --to {argument}", {"state": {"running"}, "node": {argument}}
        case "set":
            return f"set {name} --priority {argument}", {"priority": {int(argument)}}
        case "forget":
            return f"forget {name}", {"listed": {False, True}}
    return None


def _change_of_state(step, name, allowed):
    listed = allowed["listed"] | {True}
    match step.verb:
        case "vstart":
            return f"virsh start {name}", {"state": _states_after_start(allowed), "listed": listed}
        case "pstart":
            return f"virsh start --paused {name}", {"state": {"paused"}, "listed": listed}
        case "destroy":
            return f"virsh destroy {name}", {"state": _states_after_stop(allowed)}
        case "reboot":
            return f"virsh reboot {name} && sleep 2", {}
        case "suspend":
            return f"virsh suspend {name}", {"state": {"paused"}}
        case "resume":
            return f"virsh resume {name}", {"state": {"running"}}
        case "save":
            return f"virsh managedsave {name}", {"state": {"saved"}}
        case "unsave":
            return f"virsh managedsave-remove {name}", {"state": {"off"}}
    return None


def _other_virsh_command(site, step, vm, name):
    argument = step.argument
    image = f"{vm.key}-{argument}.img"
    path = f"{SHARED}/{image}"
    scope = "--live --config" if vm.uuid in looking.instances_by_uuid(site.made.on) else "--config"
    attach = f"test -e {path} || qemu-img create -q -f qcow2 {path} 1M; virsh attach-disk {name} {path}"
    match step.verb:
        case "snap":
            return f"virsh snapshot-create-as {name} {argument}", {SNAPSHOT + argument: {True}}
        case "overlay":
            others = f"$(virsh domblklist {name} | grep -oE '^ (sdb|vdb)' | sed 's/.*/--diskspec &,snapshot=no/')"
            text = f"virsh snapshot-create-as {name} {argument} --disk-only --diskspec hda,file={path} {others}"
            return text, {SNAPSHOT + argument: {True}, "hda": {image}}
        case "unsnap":
            only_record = "--metadata" if argument.startswith("x") else ""
            return f"virsh snapshot-delete {name} {argument} {only_record}", {SNAPSHOT + argument: {None}}
        case "copy":
            return f"virsh blockcopy {name} hda {path} --format qcow2 --transient-job --wait --pivot", {"hda": {image}}
        case "resize":
            return f"virsh blockresize {name} hda {argument}M", {"size": {int(argument)}}
        case "attach":
            return f"{attach} sdb --subdriver qcow2 --cache directsync {scope}", {"sdb": {image}}
        case "plug":
            return f"{attach} vdb --subdriver qcow2 --cache directsync", {}
        case "detach":
            return f"virsh detach-disk {name} sdb {scope}", {"sdb": {None}}
        case "setmem":
            return f"virsh setmem {name} {argument}M {scope}", {"memory": {int(argument)}}
        case "edit":
            return f"EDITOR='{BIN}/retitle {argument}' virsh edit {name}", {"title": {argument}}
        case "rename":
            return f"virsh domrename {name} {argument}", {"name": {argument}}
        case "redefine":
            text = f"f=$(mktemp); virsh dumpxml --inactive {name} >$f && virsh undefine {name} && sleep {argument}"
            return f"{text} && virsh define $f", {"listed": {True, False}, "priority": {ANY}}
        case "delete":
            text = f"virsh domstate {name} | grep -q off && virsh undefine {name} --snapshots-metadata --managed-save"
            return text, {"state": {"gone"}, "listed": {False}}
        case "vmigrate":
            target, _, how = argument.partition("+")
            uri = f"qemu+tcp://{site.nodes[target].address}/system"
            return f"virsh migrate --live --unsafe {MIGRATION_FLAGS[how]} {name} {uri}", {"node": {target}}
    raise ValueError(f"the walk has no command {step.verb!r}")


def _revert(node, step, name, allowed):
    failed, xml = shell(node, f"virsh snapshot-dumpxml {name} {step.argument}")
    if failed:
        return failed, xml
    record = ElementTree.fromstring(xml)
    definitions = [
        looking.fields_of_definition(each) for each in (*record.iterfind("domain"), *record.iterfind("inactiveDomain"))
    ]
    if allowed["hda"] != {definitions[0]["hda"]}:
        return 1, "not typed: the VM has left the snapshot's disk, and plain libvirt would fail too"
    step.writes = {field: {each[field] for each in definitions} for field in definitions[0]}
    step.writes |= {"state": {record.findtext("state").removeprefix("shut")}, "size": {ANY}, "priority": {ANY}}
    return shell(node, f"virsh snapshot-revert {name} {step.argument}")


def _commit(node, step, name):
    first_disk = shell(node, f"virsh dumpxml {name}")[1].partition("<target dev='hda'")[0]
    chain = re.findall(r"<source file='([^']+)'", first_disk)
    step.writes = {"hda": {os.path.basename(chain[-1]) if chain else ANY}}
    return shell(node, f"virsh blockcommit {name} hda --active --pivot --wait")


def _clone(model, node, name, clone):
    own_monitors = f"EDITOR='sed -i s,{MONITORS}/[a-z0-9]*,{MONITORS}/{clone},' virsh edit {clone}"
    failed, said = shell(node, f"virt-clone --original {name} --name {clone} --auto-clone && {own_monitors}")
    if not failed:
        known = {"state": "off", "name": clone, "node": node.name, "listed": False, "persistent": True, "hda": ANY}
        uuid = shell(node, f"virsh domuuid {clone}")[1]
        model.vms = model.vms | {clone: Vm(clone, uuid, known)}  # a new dict, because other lanes iterate over the old one
    return failed, said


def _shut_down(node, step, vm, allowed):
    """A guest that has not booted yet misses the button. A user sees the end only when libvirt has cleaned up after QEMU."""
    step.writes = {"state": _states_after_stop(allowed)}
    ask_for_id = f"virsh domid {vm.uuid}"
    instance = shell(node, ask_for_id)
    failed, said = shell(node, f"virsh shutdown {vm.uuid}")
    if not failed:
        step.sure = step.awaited and bool(poll(lambda: shell(node, ask_for_id) != instance, 6, 0.5))
    return failed, said


def type_on_host(site, model, step):
    """Return the exit status and the output."""
    node = site.nodes[step.argument]
    match step.verb:
        case "drain":
            model.drained.add(node.name)
            return corolistener(site.working_nodes(model)[-1], f"drain {node.name}")
        case "undrain":
            model.drained.discard(node.name)
            return corolistener(site.working_nodes(model)[0], f"maintenance {node.name} off")
        case "libvirtd":
            node.hypervisor.restart()
        case "daemon":
            node.path(JOBS).write_text(RESTART)
            node.stop_daemon()
            node.path(JOBS).unlink()
            node.start_daemon(supervised=True)
            poll(lambda: status(node).get("master"), 30, 0.5)
        case "halt":
            node.path(JOBS).write_text(REBOOT)
            node.stop("daemon", limit_s=HALT_S)
            model.down.add(node.name)
            node.stop_corosync()
            node.power_off()
        case "power":
            step.sure = False  # its effects come during the whole burst
            model.lost.add(node.name)
            model.down.add(node.name)
            node.power_off()
        case "boot":
            node.power_on(start=True)
            poll(lambda: site.made.capable(node), 90, 0.5)
            model.down.discard(node.name)
        case _:
            raise ValueError(f"the walk has no command {step.verb!r}")
    return 0, ""
