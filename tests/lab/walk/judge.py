"""Compares the machines with the model, and the cluster's answers with the machines."""

import itertools
from typing import NamedTuple

from lab import guest
from lab.stories import status
from lab.walk import looking
from lab.walk.model import ANY, HOST, SNAPSHOT

LISTED_STATES = {"running": "running", "paused": "suspended"}
TROUBLES = ("to", "wish", "frozen", "owed", "unkept", "unmanaged", "ending", "local")
"""A row of `vm list` has none of these at a quiet moment."""


class Seen(NamedTuple):
    fields: dict
    counts: guest.Counts | None
    returns_home: bool


def examine(site, model):
    """Return all that is wrong now, and what was seen of each VM."""
    nodes = site.working_nodes(model)
    rows = looking.rows_by_uuid(nodes)
    instances = looking.instances_by_uuid(site.made.on)
    uuids = [vm.uuid for vm in model.vms.values()]
    defined = {node.name: looking.ask_libvirt(node, uuids) for node in nodes}
    wrong = [f"{name} was reset" for name, node in site.nodes.items() if not node.on and name not in model.down]
    wrong += [f"{row['name']} is listed, but was deleted" for uuid, row in rows.items() if uuid not in uuids]
    seen = {}
    for vm in model.vms.values():
        seen[vm.key], faults = _examine_vm(model, vm, rows.get(vm.uuid), instances.get(vm.uuid, []), defined)
        wrong += [f"{vm.key}: {fault}" for fault in faults]
    for node in nodes:
        wrong += _faults_of_status(model, node)
    return sorted(set(wrong)), seen


def _examine_vm(model, vm, row, instances, defined):
    allowed = model.allowed_values(vm)
    node = _host_of(model, vm, row, instances, defined)
    fields = {"node": node, "listed": row is not None}
    if node not in defined:
        fields["state"] = "saved" if "saved" in allowed["state"] else "off"
    elif vm.uuid in defined[node]:
        fields |= {name: None for name in allowed if name.startswith(SNAPSHOT)}
        fields |= defined[node][vm.uuid]
    else:
        fields["state"] = "gone"
    faults = []
    counts = None
    if len(instances) > 1:
        faults.append(f"has {len(instances)} instances")
    if instances:
        real, counts = looking.ask_qemu(instances[0])
        fields["size"] = real.pop("size")
        faults += [
            f"QEMU has {name}={real[name]}, libvirt {fields.get(name)}" for name in real if real[name] != fields.get(name)
        ]
        faults += _faults_of_counters(model, vm, real["state"], counts)
        allowed["listed"] = {True}
    if row is not None:
        fields["priority"] = row["priority"]
        faults += _faults_of_row(model, row, fields)
        if row["home"]:
            allowed["node"] = {ANY}
    for name, value in fields.items():
        expected = allowed.get(name, {None} if name.startswith(SNAPSHOT) else {ANY})
        if expected.isdisjoint({ANY, value}):
            faults.append(f"{name} is {value}, expected {' or '.join(sorted(map(str, expected)))}")
    return Seen(fields, counts, bool(row and row["home"])), faults


def _host_of(model, vm, row, instances, defined):
    if instances:
        return instances[0].node
    if row is not None:
        return row["node_name"]
    last = vm.known["node"]
    holders = [name for name, vms in defined.items() if vm.uuid in vms]
    if last in holders or last in model.down or not holders:
        return last
    return holders[0]


def _faults_of_counters(model, vm, state, counts):
    if counts is None:
        if state == "running":
            yield "has not booted"
    elif vm.counts is not None and "revert" not in model.verbs_of(vm.key):
        # The counter in memory is one ahead of the disk until the write is done.
        if counts.starts < vm.counts.starts or counts.count < vm.counts.count - 1:
            yield f"has lost writes: it counts {counts} after {vm.counts}"
        elif counts.starts != vm.counts.starts and not model.may_have_booted(vm):
            yield f"has rebooted: it counts {counts} after {vm.counts}"


def _faults_of_row(model, row, fields):
    state = LISTED_STATES.get(fields["state"], "none")
    is_off_with_its_host = fields["node"] in model.down and not row["on"]
    if (row["state"], row["node_name"], row["on"]) != (state, fields["node"], state != "none") and not is_off_with_its_host:
        yield f"is {fields['state']} on {fields['node']}, but listed as {row['state']} on {row['node_name']}, on={row['on']}"
    if row["name"] != fields.get("name", row["name"]):
        yield f"is listed as {row['name']}"
    if row["bound"] and fields["state"] != "saved":
        yield f"is listed with bound={row['bound']}"
    yield from (f"is listed with {name}={row[name]}" for name in TROUBLES if row[name])


def _faults_of_status(model, node):
    said = status(node)
    if not said.get("ledger", {}).get("committed"):
        yield f"{node.name} has no committed ledger"
    if not model.down and not model.drained:
        faults = [each for each in said.get("problems", ()) if each["level"] != "note"]
        if "libvirtd" in model.verbs_of(HOST) and any(step.verb == "destroy" and step.status for step in model.steps):
            # The destroy has failed, and libvirtd has lost the reason of the end.
            faults = [each for each in faults if not each["text"].endswith("it crashed")]
        yield from (f"status: {each['code']}: {each['text']}" for each in faults)


def double_runs(witness):
    """Return the witness's findings by UUID, because the walk renames VMs."""
    uuids = {fact["pid"]: fact["uuid"] for fact in witness.facts() if fact["kind"] == "vm"}
    found = [each for each in witness.twice() if each.startswith("two writers")]
    for one, other in itertools.combinations(witness.intervals(state="running"), 2):
        if one.pid != other.pid and uuids[one.pid] == uuids[other.pid] and one.overlaps(other):
            found.append(f"a VM ran twice: {one}; {other}")
    return found
