"""Formats VMs and their nodes as human-readable text. The texts for status codes are in `render`."""

import shlex
from collections.abc import Iterable, Iterator, Sequence

from corolistener.answers.status import Node
from corolistener.answers.vms import (
    Balance,
    Carrier,
    Forecast,
    Gap,
    Instance,
    LocalNetwork,
    Network,
    Placement,
    Refusal,
    Stall,
    Unprotected,
    UnprotectedVm,
    Vm,
)
from corolistener.core.model.preference_limits import FAILURES_MOST
from corolistener.core.model.sizes import format_bytes
from corolistener.core.placement.obstacles import MORE_MEMORY, Obstacle, describe_need, format_refusal_tuples
from corolistener.core.protocol import commands, unmanaged
from corolistener.text import failover_time, hold_text, render
from corolistener.wire.control.arguments import replace_control_characters

LABEL = 14
IN_DOUBT = "its node has not reported its state yet"
NAMED_MOST = 5
"""The number of VMs that one line about the whole cluster names."""


def node_names(carriers: Iterable[Carrier | Node]) -> dict[int, str]:
    """Return the display names of the nodes, by id. A node without a name is shown as "node ID"."""
    return {each["id"]: each["name"] or f"node {each['id']}" for each in carriers}


def node_name(names: dict[int, str], node: object) -> str:
    """Return the display name of a node, even if the node is not in `names`; "-" for None."""
    return names.get(int(str(node)), f"node {node}") if node is not None else "-"


def join_words(words: Sequence[str], most: int = 20) -> str:
    """Join words as `a`, `a and b` or `a, b and c`. A list longer than `most` is truncated and ends with `and N more`."""
    shown = [*words[:most], *([f"{len(words) - most} more"] if len(words) > most else [])]
    return " and ".join([", ".join(shown[:-1]), shown[-1]] if len(shown) > 1 else shown)


def format_mib(mib: int | None) -> str:
    return "-" if mib is None else format_bytes(mib << 20)


def format_count(vms: int) -> str:
    """Format a number of VMs, for example `1 VM` or `2 VMs`."""
    return f"{vms} VM" if vms == 1 else f"{vms} VMs"


def format_unfit_count(vms: int) -> str:
    """Return `1 VM does not fit` or `2 VMs do not fit`."""
    return f"{format_count(vms)} {'does' if vms == 1 else 'do'} not fit"


def state_word(vm: Vm) -> str:
    """Return the state in one word. A VM without an instance is "down" if it should run, else "off"."""
    if vm["state"] == "none":
        return "down" if vm["on"] else "off"
    return "running" if is_switching_over(vm) else vm["state"]


def is_switching_over(vm: Vm) -> bool:
    """Return whether the VM is suspended only for the last pages of a live migration, which usually takes milliseconds."""
    if vm["pause"] != "busy" or vm["to"] is None or not vm["live"] or vm["storage_problem"]:
        return False
    return {each["node"] for each in vm["instances"] if not each["stuck"]} == {vm["node"], vm["to"]}


def display_state(vm: Vm) -> str:
    """Return the state for a reader. For counts and metrics, a sleeping guest runs, and a VM that has left is off."""
    if vm.get("left") and vm["state"] == "none":
        return "left"
    if vm.get("saved") and state_word(vm) == "off":
        return "saved"
    if vm["pause"] == "user":
        return "paused"
    return "asleep" if vm["asleep"] else state_word(vm)


def describe_refusals(found: Sequence[Refusal]) -> str:
    """Return why no other node can take a VM. `found` lists the obstacles, the most frequent first."""
    if not found:
        return "no other node takes VMs now"
    return format_refusal_tuples((each["obstacle"], each["subject"], each["nodes"]) for each in found)


PAUSES = {
    "user": "by its user; `corolistener vm start NAME` resumes it",
    "busy": "the hypervisor is busy with it (dump, save, snapshot or migration)",
    "starting": "the hypervisor is starting it",
    "io-error": "I/O error",
    "panicked": "its system has crashed",
    "watchdog": "its own watchdog has stopped it",
}
"""The text for each reason why a VM is suspended, by the `pause` code that the daemon sends."""
BREACHES = {"nodes": "it may not run on this node", "together": "it must be with", "apart": "it must not be with"}
"""The text for each rule against which a VM can run. The other VM's name is appended."""
MOVES = {
    "rule": "a placement rule was broken",
    "make-room": "another VM needs the room",
    "home": "the maintenance of its home has ended",
    "failback": "it prefers that node",
    "memory": "the use of memory was uneven",
}
"""The text for each cause of a voluntary move (core/placement/board)."""
LOCAL_MODES = {"nat": "NAT", "route": "routed", "open": "routed without a firewall", "isolated": "isolated"}
"""The text for each mode of a libvirt network that ends at the host."""
USE_BRIDGE = "use a bridge that connects the hosts"


def describe_problems(vm: Vm, names: dict[int, str]) -> Iterator[str]:
    """Yield a description of each problem of a VM. If the VM is moving to another node, describe that too."""
    if vm["state"] == "held":
        yield hold_text.OF_VM
    if (pause := vm["pause"]) and not is_switching_over(vm):
        yield f"{'paused' if pause == 'user' else 'suspended:'} {_fill_in_vm(PAUSES.get(pause, pause), vm)}"
    yield from _power_notes(vm)
    yield from _boot_notes(vm)
    if problem := vm["storage_problem"]:
        yield problem
    if vm["frozen"]:
        yield f"in conflict: it {vm['frozen']}"
    for other in vm["others"]:
        yield f"{node_name(names, other['node'])} has another VM of this name, with UUID {other['uuid']}"
    if vm["owed"]:
        yield explain_why_down(vm)
    if advice := vm["advice"]:
        yield advice
    if "mirror_problem" in vm:
        yield vm["mirror_problem"]
    if vm["to"] is not None:
        to = node_name(names, vm["to"])
        yield f"migrates to {to}" if vm["live"] else f"is being stopped, and will be started on {to}"
    yield from _node_problems(vm, names)
    if why := why_unprotected(vm):
        yield f"not protected, because {why}"
    elif unkept := vm["unkept"]:
        yield f"another node would start it from an older definition: its definition cannot be stored: {unkept}"
    yield from _placement_problems(vm, names)


def _fill_in_vm(text: str, vm: Vm) -> str:
    """Make the `vm start` of a general text fit this VM."""
    text = text.replace("corolistener vm start NAME --on NODE", commands.vm_command("start --on NODE", vm["name"]))
    return text.replace("corolistener vm start NAME", commands.vm_command("start", vm["name"]))


def _power_notes(vm: Vm) -> Iterator[str]:
    """Yield whether the guest is on its way down, or sleeps."""
    if vm["wish"] == "stop":
        unreached = vm["state"] in ("held", "lost")
        yield "will be stopped when its node's daemon is back, and does not fail over" if unreached else "is being stopped"
    elif vm["wish"] == "restart":
        yield "is being restarted"
    elif vm["ending"] and vm["to"] is None:
        yield "its power button was pressed; if the guest shuts down, it boots again"
    elif vm["asleep"]:
        yield _fill_in_vm("its guest sleeps; `corolistener vm start NAME` wakes it", vm)


def _boot_notes(vm: Vm) -> Iterator[str]:
    """Yield whether the VM waits for a guest, or later VMs wait for its guest."""
    if awaited := vm["awaited_guests"]:
        yield f"waits for the boot of {join_words(awaited, NAMED_MOST)} (--boot-wait)"
    if vm["booting"]:
        yield f"its guest boots: later VMs wait for its agent, for at most {vm['boot_wait_s']} s"


def _placement_problems(vm: Vm, names: dict[int, str]) -> Iterator[str]:
    """Yield why the VM is not where its owner wants it."""
    if vm["breaches"]:
        yield "breaks a rule: " + ", ".join(
            f"{render.describe(BREACHES, each['rule'])} {each['other']}".rstrip() for each in vm["breaches"]
        )
    if vm["failed_moves"] >= FAILURES_MOST:
        yield "its automatic move was given up or cancelled: `corolistener balance` tries again"
    elif vm["home"] not in (None, vm["to"]):
        yield f"will return to {node_name(names, vm['home'])}"
    elif vm["held"] and vm["failback"] and vm["to"] is None:
        yield "no failback, because an operator has placed it"


def _node_problems(vm: Vm, names: dict[int, str]) -> Iterator[str]:
    """Yield the VM's problems on each node: failed starts or migrations, crashes, and unexpected instances."""
    for trouble in vm["troubles"]:
        end = ", given up" if trouble["given_up"] else ""
        yield f"{node_name(names, trouble['node'])}: {trouble['why'] or 'it does not stay running'}{end}"
    if not vm["advice"] and any(commands.MISSING_DISK.search(each["why"]) for each in vm["troubles"]):
        yield commands.advice_for_missing_disk(vm["name"], node_name(names, vm["node"]))
    if vm["tried"]:
        yield "failed to run on " + ", ".join(node_name(names, node) for node in vm["tried"])
    for instance in vm["instances"]:
        if instance["stuck"]:
            yield f"{node_name(names, instance['node'])}: it could not be migrated: {instance['stuck']}"
        if instance["node"] not in (vm["node"], vm["to"]):
            by = "started by hand" if instance["rogue"] else "left over"
            yield f"{instance['state']} on {node_name(names, instance['node'])} as well, {by}{_destroy_advice(vm, instance)}"


def _destroy_advice(vm: Vm, instance: Instance) -> str:
    """Return how to end a second instance that a user has started. Without the first, it may be the one to keep."""
    has_first = any(each["node"] == vm["node"] for each in vm["instances"])
    if not (instance["rogue"] and has_first) or vm["to"] is not None:
        return ""
    return f"; there, `{commands.virsh_command('destroy', vm['name'])}` ends that instance"


def why_unprotected(vm: Vm) -> str:
    """Return the first reason why no other node would start this managed VM, or ''."""
    if vm["unmanaged"]:
        return unmanaged.describe_reason(vm["unmanaged"])
    if vm["unkept"] and not vm["definition"]:
        return f"its definition cannot be stored: {vm['unkept']}"
    if vm["bound"] and not (vm.get("saved") and not vm["on"]):
        return f"no other node has {describe_need(vm['bound'])}"
    if vm["local"]:
        return f"no other node can access {', '.join(vm['local'])}"
    if vm["nodes"] is not None and set(vm["nodes"]) <= {vm["node"]}:
        return "it may run on no other node"
    return ""


def explain_why_down(vm: Vm) -> str:
    """Return the reason why a VM is down although it should be running."""
    words = _fill_in_vm(render.describe(render.OWED, vm["why"]), vm)
    if vm["agent_said"]:
        words += f"; its fence agent failed: {vm['agent_said']}"
    if vm["witness"]:
        words += f"; its fence agent waits: {vm['witness']}"
    if vm["why"] != "no-room":
        return words
    words += f": {describe_refusals(vm['refusals'])}"
    if any(each["obstacle"] == Obstacle.MEMORY.value for each in vm["refusals"]):
        words += f"; {MORE_MEMORY}"
    return words


def status_line(vm: Vm, names: dict[int, str]) -> str:
    """Return a progress line with the state, node and problems of a VM."""
    told = "; ".join(describe_problems(vm, names))
    return f"{vm['name']} is {display_state(vm)} on {node_name(names, vm['node'])}" + (f"; {told}" if told else "")


UNKNOWN_VMS = {"absent": "not a member", "unlisted": "no current list from the hypervisor"}
"""The text for each reason why the unprotected VMs of a node are unknown."""


def join_unprotected(found: Unprotected, most: int = NAMED_MOST) -> str:
    """Return a node's unmanaged VMs as `a and b` or `a, b and 3 more`, or as `2 VMs` if the node has not named them."""
    shown = [each["name"] for each in found["vms"][:most]]
    if not shown:
        return format_count(found["count"])
    if rest := found["count"] - len(shown):
        shown.append(f"{rest} more")
    return join_words(shown, len(shown))


def describe_unprotected(found: Sequence[Unprotected], names: dict[int, str]) -> str:
    """Return `a on n1 is not protected`, or `3 VMs are not protected (a and b on n1; c on n2)`; '' if no such VM is known."""
    places = [f"{join_unprotected(each)} on {node_name(names, each['node'])}" for each in found if each["count"]]
    count = sum(each["count"] for each in found)
    if len(places) > 1:
        more = "; ..." if len(places) > NAMED_MOST else ""
        return f"{format_count(count)} are not protected ({'; '.join(places[:NAMED_MOST])}{more})"
    if places:
        return f"{places[0]} {'is' if count == 1 else 'are'} not protected"
    return ""


def unknown_vm_lines(found: Sequence[Unprotected], names: dict[int, str]) -> Iterator[str]:
    """Yield which nodes may have unmanaged VMs that are not listed, in one line for each reason."""
    for why in sorted({each["unknown"] for each in found} - {""}):
        nodes = join_words([node_name(names, each["node"]) for each in found if each["unknown"] == why], NAMED_MOST)
        yield f"VMs that are not protected cannot be listed for {nodes} ({render.describe(UNKNOWN_VMS, why)})"


def unprotected_lines(found: Sequence[Unprotected], names: dict[int, str]) -> Iterator[str]:
    """Yield what a verdict about these nodes must add."""
    if known := describe_unprotected(found, names):
        yield known
    yield from unknown_vm_lines(found, names)


def labelled_facts(vm: Vm, names: dict[int, str]) -> Iterator[tuple[str, str]]:
    """Yield (label, text) for everything known about one VM."""
    yield "name", vm["name"]
    yield "node", node_name(names, vm["node"]) + (f", goes to {node_name(names, vm['to'])}" if vm["to"] is not None else "")
    yield "state", display_state(vm) + ("" if vm["on"] else ", marked as off")
    for reason in describe_problems(vm, names):
        yield "reason", reason
    yield "protected", "no" if why_unprotected(vm) else "yes"
    yield "generation", str(vm["generation"])
    yield "priority", f"{vm['priority']}, start order {vm['order']}"
    if vm["boot_wait_s"]:
        yield "boot wait", f"at most {vm['boot_wait_s']} s"
    yield "needs", f"{format_mib(vm['memory_mib'])}, {vm['cpus']} cpus, storages: {', '.join(vm['storages']) or 'none'}"
    yield "together", ", ".join(vm["together"]) or "-"
    yield "apart", ", ".join(vm["apart"]) or "-"
    yield (
        "may run on",
        "any node" if vm["nodes"] is None else ", ".join(node_name(names, each) for each in vm["nodes"]) or "no node",
    )
    yield from _preference_facts(vm, names)
    yield from (("network", line) for line in _network_lines(vm, names))
    for each in vm["lacks"]:
        yield "cannot start", f"on {node_name(names, each['node'])} without {describe_need(each['need'])}"
    for instance in vm["instances"]:
        yield "instance", f"{instance['state']} on {node_name(names, instance['node'])}, generation {instance['generation']}"
    if vm["definition"]:
        yield "definition", vm["definition"][:16]


def _network_lines(vm: Vm, names: dict[int, str]) -> Iterator[str]:
    for each in vm["networks"]:
        if each["local"]:
            remedy = f"keep its VMs on one node with `corolistener vm set NAME ... --together GROUP`, or {USE_BRIDGE}"
            yield f"{describe_network(each, names)}: {remedy}"
        elif each["devices"]:
            yield describe_network(each, names)


def describe_network(found: Network, names: dict[int, str]) -> str:
    """Return what a network of libvirt is on some nodes."""
    nodes = join_words([node_name(names, each) for each in found["nodes"]], NAMED_MOST)
    if found["local"]:
        return f"{found['need']} ends at the host ({render.describe(LOCAL_MODES, found['local'])} on {nodes})"
    return f"{found['need']} uses {join_words(found['devices'])} on {nodes}"


def local_network_warning(found: LocalNetwork, names: dict[int, str]) -> str:
    """Return what a move costs the VMs of a network that ends at the host, and the remedy."""
    few = found["count"] <= NAMED_MOST
    vms = join_words(found["vms"]) if few else f"{format_count(found['count'])} ({', '.join(found['vms'][:NAMED_MOST])}, ...)"
    if found["together"]:
        return (
            f"{describe_network(found, names)}, so routes and forwarded ports do not follow {vms} to another node: {USE_BRIDGE}"
        )
    words = shlex.join(found["vms"]) if few else "NAME..."
    command = f"`corolistener vm set {words} --together GROUP`"
    if any(name.startswith("-") for name in found["vms"]):
        command = f"`corolistener vm set --together GROUP -- {words}`"
    remedy = f"{command}, or {USE_BRIDGE}"
    return f"{describe_network(found, names)}, so it connects {vms} only while they share a node: {remedy}"


def _preference_facts(vm: Vm, names: dict[int, str]) -> Iterator[tuple[str, str]]:
    if vm["prefer"] or vm["failback"]:
        scores = ", ".join(f"{node_name(names, each['node'])}={each['score']}" for each in vm["prefer"]) or "no node"
        yield "prefers", f"{scores}; failback: {'yes' if vm['failback'] else 'no'}"
    if vm["held"]:
        yield "held", "an operator has placed it: neither failback nor automatic balancing moves it"


def format_labelled_lines(pairs: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Format (label, text) pairs as aligned lines. Control characters are replaced."""
    return (f"{label + ':':{LABEL}}{replace_control_characters(text)}" for label, text in pairs)


def describe_gap(found: Gap, names: dict[int, str]) -> str:
    """Return what would prevent a failover, and what to add."""
    return f"{gap_cost(found, names)}: {gap_remedy(found, names)}"


def gap_cost(found: Gap, names: dict[int, str]) -> str:
    return _fill_in_nodes(render.describe(render.GAPS, found["why"]), found, names)


def gap_remedy(found: Gap, names: dict[int, str]) -> str:
    if found["why"] == "no-quorum" and found["nodes"]:  # the absent nodes
        return _fill_in_nodes("bring NODES back first", found, names)
    if found["why"] == "no-quorum" and len(names) % 2:  # a quorum device only breaks ties
        return "add more nodes"
    return _fill_in_nodes(render.GAP_REMEDIES.get(found["why"], "see `corolistener status`"), found, names)


def _fill_in_nodes(text: str, found: Gap, names: dict[int, str]) -> str:
    return text.replace("NODES", join_words([node_name(names, each) for each in found["nodes"]]))


def placement_loss_lines(placement: Placement, names: dict[int, str]) -> Iterator[str]:
    """Yield what a VM may lose on its new node."""
    for each in placement["loses"]:
        kind, _, what = each.partition(" ")
        outcome = "its console would listen on another address" if kind == "console" else "its drive would be empty"
        yield f"{placement['vm']}: {outcome}, unless {node_name(names, placement['to'])} has {what} too"


def _boot_delay_lines(placements: Sequence[Placement]) -> Iterator[str]:
    """Yield which VMs would wait for the guests of earlier VMs, in one line for each delay."""
    for delay_s in sorted({each["delay_s"] for each in placements} - {0}):
        vms = join_words([each["vm"] for each in placements if each["delay_s"] == delay_s], NAMED_MOST)
        yield f"{vms} would start up to {delay_s} s later, when the guests of earlier VMs are up (--boot-wait)"


def forecast_lines(answer: Forecast, names: dict[int, str], without: str) -> Iterator[str]:
    """Yield the lines that show where VMs would be placed. `without` is the condition, for example "if n3 were lost"."""
    yield from (f"{without}, {describe_gap(each, names)}" for each in answer["gaps"])
    rows = [("vm", "from", "to", "left there", "because")]
    for each in answer["placements"]:
        because = render.describe(render.CHOICE, each["reason"]) + (f" {each['joined']}" if each["joined"] else "")
        where = node_name(names, each["from"]), node_name(names, each["to"])
        rows.append((each["vm"], *where, format_mib(each["left_mib"]), because))
    if len(rows) > 1:
        yield from render.table(rows)
    yield from (line for each in answer["placements"] for line in placement_loss_lines(each, names))
    yield from _boot_delay_lines(answer["placements"])
    yield from (local_network_warning(each, names) for each in answer["local_networks"])
    stay = [(each["vm"], node_name(names, each["from"]), describe_refusals(each["refusals"])) for each in answer["owed"]]
    stay += [(each["vm"], node_name(names, each["from"]), f"in conflict: it {each['why']}") for each in answer["frozen"]]
    for left in answer["unprotected_by_node"]:
        stay += [(each["name"], node_name(names, left["node"]), describe_unprotected_vm(each)) for each in left["vms"]]
    if stay:
        if len(rows) > 1:
            yield ""
        yield "would not be placed:"
        yield from render.table([("vm", "from", "why"), *stay])
    yield from mirror_forecast_lines(answer)
    yield "; ".join(
        [_forecast_verdict(answer, answer["gaps"], without), *unprotected_lines(answer["unprotected_by_node"], names)]
    )


def describe_unprotected_vm(vm: UnprotectedVm) -> str:
    return f"not protected, because {unmanaged.describe_reason(vm['why'])}"


def describe_mended_gaps(gaps: Sequence[Gap]) -> str:
    """Return the condition under which a plan holds, such as `with fencing`."""
    conditions = dict.fromkeys(render.WITHOUT_GAP.get(each["why"], "after that repair") for each in gaps)
    return " and ".join(conditions)


def _forecast_verdict(answer: Forecast, gaps: list[Gap], without: str) -> str:
    """Return the last line of a forecast: how many VMs would move. The placements assume that the gaps are mended, except for a
    stale copy. The refusals do not: the repair of a gap, such as the return of a node, may end them too."""
    stale = any(each["why"] == "mirror-behind" for each in gaps)
    placed = len(answer["placements"])
    if gaps and not stale and (placed or not answer["owed"]):
        without = describe_mended_gaps(gaps)
    unprotected = sum(each["count"] for each in answer["unprotected_by_node"])
    if every := placed + len(answer["owed"]) + len(answer["frozen"]) + unprotected:
        return f"{without}, {placed} of {format_count(every)} would go to other nodes"
    if answer["unprotected_by_node"]:
        return f"{without}, no VM would move"
    if stale or any(mirror_forecast_lines(answer)):
        return f"{without}, no VM would move: no VM runs there"
    return f"{without}, nothing would happen: no VM runs there"


def mirror_forecast_lines(answer: Forecast) -> Iterator[str]:
    """Yield what mirrors add to a loss or a drain."""
    if "stall" in answer:
        yield (
            f"the writes of {join_words(answer['stall']['vms'], NAMED_MOST)} "
            f"would be frozen {_describe_stall_length(answer['stall'])}"
        )
    if "resyncs" in answer:
        yield f"the drain would first wait for the resync of {join_words(answer['resyncs'], NAMED_MOST)}"
    if "danger" in answer:
        yield answer["danger"]


def _describe_stall_length(stall: Stall) -> str:
    if not stall["needs_proof"]:
        return "for some seconds"
    if stall["proof_ms"] is None:
        return "until a fence agent or an operator confirms that the lost node is off"
    return f"until the lost node is proven off, which a timeout does after {failover_time.format_seconds(stall['proof_ms'])}"


def balance_lines(answer: Balance, names: dict[int, str]) -> Iterator[str]:
    """Yield the lines that show the moves of `balance_lines`, and what they achieve."""
    if answer["moves"]:
        rows = [("step", "vm", "from", "to", "because")]
        for each in answer["moves"]:
            where = node_name(names, each["from"]), node_name(names, each["to"])
            rows.append((str(each["step"]), each["vm"], *where, render.describe(MOVES, each["cause"])))
        yield from (*render.table(rows), "")
    if answer["loads"]:
        before = [each["before"] for each in answer["loads"]]
        after = [each["after"] for each in answer["loads"]]
        then = f", then {min(after)} to {max(after)} %" if answer["moves"] else ""
        yield f"the nodes use {min(before)} to {max(before)} % of their memory{then}"
    if answer["more"]:
        yield "--most has left further moves out"
    elif not answer["moves"]:
        yield "no move would improve the placement"
    if answer["overcommits"]:
        yield "these moves would give up the room of [vms] tolerate: without --overcommit, the master drops those that do"
    if answer["by"]:
        yield f"these moves are left of a balance by {answer['by']}"
    if answer["waits"] and answer["moves"]:
        yield f"no move can begin now: {answer['waits']}"
    if answer["misplaced"]:
        why = "" if answer["more"] else "; no live move that would mend this was found"
        yield f"still against a rule: {join_words(answer['misplaced'])}{why}"
