"""Parses operator requests from control frames: commands for VMs and nodes, and changes to corosync.conf."""

import base64
import re
from collections.abc import Iterable

from corolistener.core.model.edits import AddNode, AddNodes, EditNode, PushText
from corolistener.core.model.preference_limits import BOOT_WAIT_MOST_S, NODES_MOST, SCORE_MOST
from corolistener.core.protocol.messages import TEXT_MOST
from corolistener.core.protocol.requests import (
    Policy,
)
from corolistener.core.status.vms import Selection
from corolistener.coroconf.facts import NODEID_MAX, PRIO_MAX
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId, VmName
from corolistener.wire.control.arguments import Frame, format_for_error, parse_bool, parse_node_id, parse_node_ids, parse_number
from corolistener.wire.pull import TOKENS_MOST

GROUP = re.compile(r"[A-Za-z0-9_.:-]{1,64}")
"""Matches a valid name of a VM group. The name must be a single word, because it is used in the hypervisor's metadata and on
command lines."""
NAME_MOST, UUID_MOST = 255, 64
"""Maximum length of a VM's UUID in characters, and of its name in bytes, because hypervisors use the name as a file name."""
VMS_MOST = 500
"""Maximum number of VMs in one answer, because the size of a frame is limited."""
RANK_MOST = 2**31 - 1
REASON_MOST = 500
"""Maximum characters in the reason for a panic. The reason must be short, because it is shown at the top of every output."""


def parse_policy(args: Frame, nodelist: Iterable[NodeId]) -> Policy:
    """Return the requested changes to a VM's policy.

    Raises RequestRefused if an argument is invalid, no change is given, or a node is not in the nodelist.
    """
    nodes, prefer = (
        frozenset(parse_node_ids(args, "nodes")) if args.get("nodes") is not None else None,
        _parse_preferences(args),
    )
    if strange := sorted({*(nodes or ()), *dict(prefer or ())} - set(nodelist)):
        raise RequestRefused("unknown-node", f"no node of the nodelist has the id {strange[0]}")
    policy = Policy(
        priority=_parse_rank(args, "priority"),
        start_order=_parse_rank(args, "order"),
        together=_parse_groups(args, "together"),
        apart=_parse_groups(args, "apart"),
        nodes=nodes,
        managed=parse_bool(args, "managed") if args.get("managed") is not None else None,
        prefer=prefer,
        failback=parse_bool(args, "failback") if args.get("failback") is not None else None,
        boot_wait_s=_parse_boot_wait(args),
    )
    if policy == Policy():
        keys = "priority, order, boot_wait_s, together, apart, nodes, prefer, failback or managed"
        raise RequestRefused("bad-request", f"nothing to change: {keys} is missing")
    return policy


def _parse_boot_wait(args: Frame) -> int | None:
    if args.get("boot_wait_s") is None:
        return None
    return parse_number(args, "boot_wait_s", 0, BOOT_WAIT_MOST_S)


def _parse_preferences(args: Frame) -> tuple[tuple[NodeId, int], ...] | None:
    given = args.get("prefer")
    if given is None:
        return None
    if not isinstance(given, list) or len(given) > NODES_MOST or not all(isinstance(each, dict) for each in given):
        raise RequestRefused(
            "bad-request", f"prefer: expected at most {NODES_MOST} nodes with scores, found {format_for_error(given)}"
        )
    scores = {parse_node_id(each, "node"): parse_number(each, "score", 1, SCORE_MOST) for each in given}
    if len(scores) < len(given):
        raise RequestRefused("bad-request", "prefer: a node is named twice")
    return tuple(sorted(scores.items()))


def parse_other_vm_names(args: Frame) -> frozenset[VmName]:
    """Return the other VMs that get the same policy. Raises RequestRefused."""
    names = args.get("also", [])
    if not isinstance(names, list):
        raise RequestRefused("bad-request", f"also: expected a list of names, found {format_for_error(names)}")
    return frozenset(parse_vm_name({"vm": each}) for each in names)


def parse_vm_name(args: Frame) -> VmName:
    """Return the VM's name. Raises RequestRefused."""
    name = args.get("vm")
    if not isinstance(name, str) or not name or len(name.encode()) > NAME_MOST:
        raise RequestRefused("bad-request", f"vm: expected a name, found {format_for_error(name)}")
    return VmName(name)


def parse_start_check(args: Frame) -> tuple[VmName, str, tuple[str, ...]]:
    """Return the name, UUID and disks of the VM that libvirt is about to start. Raises RequestRefused.

    The UUID is '' if the request comes from a version of the libvirt hook that does not send a UUID.
    """
    uuid, disks = args.get("uuid", ""), args.get("disks", [])
    if not isinstance(uuid, str) or len(uuid) > UUID_MOST:
        raise RequestRefused("bad-request", f"uuid: expected a UUID, found {format_for_error(uuid)}")
    if not isinstance(disks, list) or not all(isinstance(each, str) for each in disks):
        raise RequestRefused("bad-request", f"disks: expected a list of disk locations, found {format_for_error(disks)}")
    return parse_vm_name(args), uuid, tuple(disks)


def parse_generation(args: Frame) -> int:
    """Return the generation in the label of the VM that libvirt is about to start, or 0. Raises RequestRefused."""
    generation = args.get("generation", 0)
    if type(generation) is not int:
        raise RequestRefused("bad-request", f"generation: expected a whole number, found {format_for_error(generation)}")
    return generation


def _parse_rank(args: Frame, key: str) -> int | None:
    value = args.get(key)
    if value is not None and (type(value) is not int or not -RANK_MOST <= value <= RANK_MOST):
        raise RequestRefused(
            "bad-request", f"{key}: expected a whole number of at most {RANK_MOST}, found {format_for_error(value)}"
        )
    return value


def _parse_groups(args: Frame, key: str) -> frozenset[str] | None:
    value = args.get(key)
    if value is None:
        return None
    if not isinstance(value, list) or not all(isinstance(each, str) and GROUP.fullmatch(each) for each in value):
        raise RequestRefused(
            "bad-request", f"{key}: expected names of letters, digits and .:_- , found {format_for_error(value)}"
        )
    return frozenset(value)


def parse_node_edit(args: Frame) -> EditNode:
    """Return the configuration change for a `node-edit` request. Raises RequestRefused."""
    return EditNode(
        parse_nodelist_id(args),
        None if args.get("name") is None else _parse_text(args, "name"),
        None if args.get("priority") is None else parse_whole_number(args, "priority", PRIO_MAX),
        _parse_replication(args),
    )


def parse_nodelist_id(args: Frame) -> NodeId:
    """Return the id of the node that a change of corosync.conf is about. Raises RequestRefused."""
    return NodeId(parse_whole_number(args, "id", NODEID_MAX))


def parse_node_add(args: Frame) -> AddNode | AddNodes:
    """Return the configuration change for a `node-add` request, which has either one `address` or a list of `addresses`.

    One request can add at most TOKENS_MOST nodes, because that is the limit on join tokens that are valid at a time.
    """
    priority, replication = parse_whole_number(args, "priority", PRIO_MAX, 0), _parse_replication(args)
    addresses = args.get("addresses")
    if addresses is None:
        number, name = NodeId(parse_whole_number(args, "id", NODEID_MAX, 0)), _parse_text(args, "name", "")
        return AddNode(_parse_text(args, "address"), number, name, priority, replication)
    if not isinstance(addresses, list) or not 1 <= len(addresses) <= TOKENS_MOST:
        raise RequestRefused(
            "bad-request", f"addresses: expected 1 to {TOKENS_MOST} addresses, found {format_for_error(addresses)}"
        )
    if single := [name for name in ("address", "id", "name") if args.get(name) is not None]:
        raise RequestRefused("bad-request", f"{single[0]}: for one node only, and not together with addresses")
    texts = [_parse_text({"addresses": each}, "addresses") for each in addresses]
    return AddNodes(tuple(AddNode(text, priority=priority, replication=replication) for text in texts))


def parse_config_push(args: Frame) -> PushText:
    """Return the configuration change for a `config-push` request. Raises RequestRefused."""
    text = args.get("text")
    if not isinstance(text, str):
        raise RequestRefused("bad-request", f"text: expected base64, found {format_for_error(text)}")
    try:
        pushed = base64.b64decode(text, validate=True)
    except ValueError as error:
        raise RequestRefused("bad-request", f"text: expected base64: {error}") from None
    if len(pushed) > TEXT_MOST:
        raise RequestRefused("bad-request", f"text: {len(pushed)} bytes are too many for a corosync.conf: {TEXT_MOST} at most")
    return PushText(pushed)


def parse_whole_number(args: Frame, name: str, most: int, default: int | None = None) -> int:
    """Return the argument `name` as an integer from 0 to `most`.

    Raises RequestRefused if the value is invalid, or if the argument is missing and has no default.
    """
    value = args.get(name)
    if value is None:
        if default is None:
            raise RequestRefused("bad-request", f"{name} is missing")
        return default
    if type(value) is not int or not 0 <= value <= most:
        raise RequestRefused(
            "bad-request", f"{name}: expected a whole number from 0 to {most}, found {format_for_error(value)}"
        )
    return value


def _parse_text(args: Frame, name: str, default: str | None = None) -> str:
    value = args.get(name)
    if value is None:
        if default is None:
            raise RequestRefused("bad-request", f"{name} is missing")
        return default
    if not isinstance(value, str) or not value.isprintable():
        raise RequestRefused("bad-request", f"{name}: expected one line of text, found {format_for_error(value)}")
    return value


def parse_reason(args: Frame) -> str:
    """Return the reason for a panic or for `disarm`, which is one line of text. Raises RequestRefused."""
    reason = args.get("reason")
    if not isinstance(reason, str) or not reason.strip() or not reason.isprintable() or len(reason) > REASON_MOST:
        raise RequestRefused("bad-request", f"reason: expected one line of at most {REASON_MOST} characters")
    return reason.strip()


def _parse_replication(args: Frame) -> bool | None:
    value = args.get("replication")
    if value not in (None, "on", "off"):
        raise RequestRefused("bad-request", f"replication: expected on or off, found {format_for_error(value)}")
    return None if value is None else value == "on"


def parse_vm_selection(args: Frame) -> Selection:
    """Return the selection of VMs in the arguments of a `vms` request. Raises RequestRefused."""
    names, after = args.get("names"), args.get("after", "")
    if names is not None and not (isinstance(names, list) and all(isinstance(each, str) for each in names)):
        raise RequestRefused("bad-request", f"names: expected a list of names, found {format_for_error(names)}")
    if not isinstance(after, str):
        raise RequestRefused("bad-request", f"after: expected a name, found {format_for_error(after)}")
    most = args.get("most", VMS_MOST)
    if type(most) is not int or not 0 <= most <= VMS_MOST:
        raise RequestRefused("bad-request", f"most: expected 0 to {VMS_MOST}, found {format_for_error(most)}")
    node = parse_node_id(args, "node") if args.get("node") is not None else None
    picked = frozenset(map(VmName, names)) if names is not None else None
    return Selection(picked, node, VmName(after), most, parse_bool(args, "explain", False))


def parse_plan_request(args: Frame) -> tuple[frozenset[NodeId], bool]:
    """Return the nodes of a `plan` request, and whether they are drained instead of lost. Raises RequestRefused."""
    drained = args.get("drain") is not None
    if drained == (args.get("lose") is not None):
        raise RequestRefused("bad-request", "plan: either lose or drain is required")
    return frozenset((parse_node_id(args, "drain"),) if drained else parse_node_ids(args, "lose")), drained
