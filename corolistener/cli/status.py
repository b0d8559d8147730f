"""Show whether all is well, what is wrong and what to do, and whether a node may fail."""

import argparse
import json
from collections import Counter, defaultdict
from collections.abc import Iterator

from corolistener.answers.diagnosis import Diagnosed
from corolistener.answers.losses import Tolerance
from corolistener.answers.status import Address, Arbiter, Ledger, Status
from corolistener.cli.common import session
from corolistener.cli.common.colour import RED, YELLOW, colourize
from corolistener.cli.common.parser import Parser
from corolistener.cli.common.printing import print_lines
from corolistener.core.placement.obstacles import format_loss_of
from corolistener.diagnosis.causes import group_by_cause
from corolistener.diagnosis.problems import fetch_diagnosis, healthy_duties, node_problem_level
from corolistener.diagnosis.verdict import judge_cluster
from corolistener.diagnosis.vms import count_unprotected, unknown_vm_lines, unprotected_rows
from corolistener.text import (
    database_text,
    failover_time,
    hold_text,
    mirror_text,
    node_text,
    render,
    unprotected_text,
    vm_text,
    watchdog_text,
)
from corolistener.wire.control.arguments import replace_control_characters

LABEL = vm_text.LABEL
COLOURS = {"error": RED, "warning": YELLOW, "note": 0, "ok": 0}


def add_arguments(parser: Parser) -> None:
    """Add the arguments --verbose and --json."""
    parser.add_argument("--verbose", action="store_true", help="also show versions, votes, ring, lease, watchdog and ledger")
    parser.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Print the status and return 0. Raises ClientError if the daemon cannot be reached."""
    with session.open_reader(args.config) as daemon:
        status = fetch_diagnosis(daemon.request)
    if args.json:
        session.warn_of_state(status, True)
        print(json.dumps(status, indent=2))
    else:
        print_lines(status_lines(status, args.verbose))
    return 0


def status_lines(status: Diagnosed, verbose: bool = False) -> Iterator[str]:
    """Yield the verdict, the problems, what an operator decides by, and the nodes. `verbose` appends the internals."""
    verdict = judge_cluster(status)
    yield colourize(replace_control_characters(verdict.text), COLOURS[verdict.level])
    yield ""
    for group in group_by_cause(status["problems"]):
        first, *rest = map(replace_control_characters, group.text_lines())
        yield colourize(f"{group.level + ':':{LABEL}}", COLOURS[group.level]) + first
        yield from (" " * LABEL + line for line in rest)
    if status["problems"]:
        yield ""
    if not status["quorate"]:
        yield render.NO_QUORUM
    yield from vm_text.format_labelled_lines(main_facts(status))
    yield ""
    yield from _node_state_lines(status)
    if verbose:
        yield ""
        yield from vm_text.format_labelled_lines(internal_facts(status))
        yield ""
        yield from _node_detail_lines(status)


def main_facts(status: Diagnosed) -> Iterator[tuple[str, str]]:
    """Yield (label, text) for what an operator decides by. A part that the cluster does not use has no line."""
    yield "cluster", f"{status['cluster']}; {node_text.describe_votes(status)}"
    if reset := status.get("last_reset"):
        yield "last reset", hold_text.describe_reset(reset["at"], reset["why"])
    yield from _vm_facts(status)
    yield from _storage_facts(status)
    if "mirrors" in status:
        yield "mirrors", mirror_text.summarize_redundancy(status["mirrors"])
    if "arbiter" in status:
        yield "tie-breaker", _describe_tie_breaker(status["arbiter"], vm_text.node_names(status["nodes"]))
    if "xapi" in status:
        yield "xapi", render.describe(render.XAPI, status["xapi"])
    if doing := render.describe(render.PHASE, status["phase"]):
        yield "doing", doing
    if status["address"] is not None:
        yield "cloud IP", _describe_cloud_ip(status["address"])
    if status["service"]["state"] != "none":
        yield "service", _describe_service(status)
    yield from (("health", f"{topic} {text}") for topic, text in healthy_duties(status))
    yield from (("database", line) for line in database_text.status_lines(status, warnings=False))


def internal_facts(status: Diagnosed) -> Iterator[tuple[str, str]]:
    """Yield (label, text) for the lines that only --verbose shows."""
    node = status["node"]
    lease = status["lease"]
    names = vm_text.node_names(status["nodes"])
    yield "version", _describe_version(status)
    yield "node", f"{node['name'] or 'no name'}, id {node['id']}, {node['address']}"
    yield from _membership_facts(status)
    yield "ring", f"{status['ring'] or 'none'}, epoch {status['epoch'] or 'none'}"
    yield from _disk_facts(status)
    yield "role", _describe_role(status, names)
    yield "lease", f"valid for {render.duration(lease['ms_left'])}" if lease["valid"] else "none"
    yield "watchdog", watchdog_text.status_line(status["watchdog"])
    if "hold" in status:
        yield "hold", render.describe(hold_text.OWN, status["hold"])
    if status["address"] is None:
        yield "cloud IP", "none is configured"
    if status["service"]["state"] == "none":
        yield "service", "none is configured"
    yield "config", _describe_config(status)
    yield "ledger", _describe_ledger(status["ledger"], names)
    yield from _drill_facts(status, names)


def _storage_facts(status: Diagnosed) -> Iterator[tuple[str, str]]:
    """Yield the members that reach each shared storage. Storages that the same members reach share a line."""
    names = vm_text.node_names(status["nodes"])
    failed = {(each["node"], each["storage"]) for each in status["health"]["storages"]}
    reached_by = defaultdict[str, list[str]](list)
    for carrier in status["vms"]["nodes"] if "vms" in status else ():
        for storage in carrier["storages"] or ():
            if carrier["here"] and (carrier["id"], storage) not in failed:
                reached_by[storage].append(vm_text.node_name(names, carrier["id"]))
    storages_of = defaultdict[str, list[str]](list)
    for storage, nodes in sorted(reached_by.items()):
        storages_of[vm_text.join_words(nodes, vm_text.NAMED_MOST)].append(storage)
    for members, storages in storages_of.items():
        yield "storage", f"{vm_text.join_words(storages, vm_text.NAMED_MOST)}, reached by {members}"


def _drill_facts(status: Status, names: dict[int, str]) -> Iterator[tuple[str, str]]:
    for node, name in names.items():
        if passed := [each for each in status["drills"] if each["node"] == node and each["passed"]]:
            means = ", ".join(each["means"] for each in passed)
            yield "drill", f"{name} has passed on {min(each['at'] for each in passed)[:10]}: {means}"


def _disk_facts(status: Status) -> Iterator[tuple[str, str]]:
    if beats := [each["disk"] for each in status["nodes"] if "disk" in each]:
        moving = sum(each in ("moves", "runs-vms", "released") for each in beats)
        yield "disk", f"the heartbeats of {moving} of {len(beats)} nodes move"


def _describe_tie_breaker(arbiter: Arbiter, names: dict[int, str]) -> str:
    """Return the state of the heartbeat disk's vote, and which nodes have it."""
    state = render.describe(render.ARBITER, arbiter["state"])
    if not arbiter["holders"]:
        return state
    holders = vm_text.join_words([vm_text.node_name(names, node) for node in arbiter["holders"]])
    alone = f"{holders} {'runs' if len(arbiter['holders']) == 1 else 'run'} the cluster alone"
    return alone if arbiter["state"] == "won" else f"{state}; {alone}"


def _describe_cloud_ip(address: Address) -> str:
    return f"{address['ip']}/{address['prefix']} on {address['device']}, {render.describe(render.STATE, address['state'])}"


def _describe_service(status: Status) -> str:
    """Return the state of the service and its lock files."""
    taken = [name for name in ("service", "relocated") if status["locks"][name]]
    return f"{status['service']['state']}, lock files: {', '.join(taken) or 'none'}"


def _describe_version(status: Status) -> str:
    level = f", protocol level {status['level']}" if status["level"] else ""
    return f"{status['version']}{level}, running for {render.duration(status['uptime_ms'])}"


def _membership_facts(status: Diagnosed) -> Iterator[tuple[str, str]]:
    """Yield the status lines about membership, with the same information as `cman_tool status`."""
    if (info := status.get("info")) is None:
        return
    names = vm_text.node_names(status["nodes"])
    state = render.describe(render.MEMBERSHIP, info["state"])
    yield "membership", f"{state}; {info['members']} of {len(names)} nodes are members, generation {info['generation']}"
    blocked = "" if info["quorate"] else ", Activity blocked"
    votes = f"{info['votes']} of {info['expected']} expected, this node has {info['node_votes']}"
    yield "votes", f"{votes}, quorum {info['quorum']}{blocked}"
    if len(info["addresses"]) > 1:
        yield "addresses", " ".join(info["addresses"])
    for label, values in (("flags", info["flags"]), ("ports bound", info["ports"])):
        if values:
            yield label, " ".join(map(str, values))


def _describe_role(status: Status, names: dict[int, str]) -> str:
    master = "no master" if status["master"] is None else f"the master is {vm_text.node_name(names, status['master'])}"
    if status["role"] == "master":
        return "master" + ("" if status["acting"] else ", not acting yet")
    return f"{status['role']}, {master}" if status["role"] != "none" else master


def _describe_config(status: Status) -> str:
    config = status["config"]
    file = status["file"]
    text = f"version {render.config_version(config)} is in force"
    if file["sha256"] != config["sha256"]:
        text += f", this node's file is version {render.config_version(file)}"
    rewriting = render.describe(render.REWRITING, config["rewriting"])
    return text + (f"; {rewriting}" if rewriting else "")


def _describe_ledger(ledger: Ledger, names: dict[int, str]) -> str:
    """Show the ledger's version, the number of VMs in it, and whether a majority has stored it."""
    text = f"version {ledger['version']}, {vm_text.format_count(ledger['placements'])} placed"
    if ledger["without"]:
        text += f"; recovered without {vm_text.join_words([vm_text.node_name(names, node) for node in ledger['without']])}"
    if not ledger["open"]:
        return f"{text}; not open"
    if ledger["stored"] != ledger["version"]:
        return f"{text}; on this node's disk is version {ledger['stored']}"
    return text if ledger["committed"] else f"{text}; not yet on the disks of a majority"


def _vm_facts(status: Diagnosed) -> Iterator[tuple[str, str]]:
    """Yield the numbers of VMs by state, the losses that they survive, and how long a failover takes."""
    rows = unprotected_rows(status)
    states = Counter(status["vms"]["states"] if "vms" in status else {})
    states.update(map(unprotected_text.state_word, rows))
    if states:
        yield "VMs", ", ".join(f"{number} {state}" for state, number in sorted(states.items()))
    if rows:
        yield "unprotected", unprotected_text.summarize(rows, vm_text.node_names(status["nodes"]))
    yield from (("unprotected", line) for line in unknown_vm_lines(status))
    if (found := status.get("tolerance")) is not None:
        yield "tolerates", describe_tolerance(found, count_unprotected(status))
        if found["load_percent"] is not None:
            yield "load", f"if one host fails, the VMs need {found['load_percent']} % of the remaining memory"
        times = status["failover"]["endurance"] if "failover" in status else None
        if times is not None and found["any"] and found["covered"]:
            yield "failover", f"the VMs of a dead node fail over {failover_time.describe_restart_time(times, brief=True)}"


def describe_tolerance(found: Tolerance, unprotected: int) -> str:
    """Return the losses that the cluster survives. `unprotected`: the number of VMs that no other node would start."""
    if not found["any"]:
        return f"{render.describe_unmet_tolerance(found, 'the loss of a node')}; see `corolistener plan --any 1`"
    if not unprotected:
        return format_loss_of(found["any"])
    if not found["covered"]:
        return "no loss of a node with VMs: no VM is protected"
    verb = "is" if unprotected == 1 else "are"
    return f"{format_loss_of(found['any'])}, except for {vm_text.format_count(unprotected)} that {verb} not protected"


def _node_state_lines(status: Diagnosed) -> Iterator[str]:
    """Yield a table of the nodes with their states, and the numbers of the VMs that should run there."""
    names = vm_text.node_names(status["nodes"])
    carriers = status["vms"]["nodes"] if "vms" in status else []
    others = Counter(row["node"] for row in unprotected_rows(status) if row["current"] and unprotected_text.is_active(row))
    counts = {each["id"]: str(each["vms"] + others[each["id"]]) for each in carriers}
    without_hypervisor = {each["id"] for each in carriers if each["hypervisor"] is False}
    rows = [("node", "address", "state", "VMs", "")]
    for node in status["nodes"]:
        remarks = []
        if node["id"] == status["master"]:
            remarks.append("master")
        if node["id"] == status["node"]["id"]:
            remarks.append("this node")
        if node["id"] in without_hypervisor:
            remarks.append("votes, and runs no VMs")
        state = node_text.describe_state(node, status, node_problem_level(status["problems"], node["id"]))
        rows.append((vm_text.node_name(names, node["id"]), node["ip"], state, counts.get(node["id"], "-"), ", ".join(remarks)))
    return render.table(rows)


def _node_detail_lines(status: Status) -> Iterator[str]:
    """Yield a table of the nodes as corosync.conf lists them. The last column gives the reasons why a node cannot be master."""
    rows = [("node", "name", "address", "status", "role", "priority", "config", "")]
    for node in status["nodes"]:
        why = "; ".join(render.describe_master_obstacle(node, code) for code in node["why"])
        if "refused_protocol" in node:
            why = "its release is too old"
        elif node.get("held"):
            why = f"it {hold_text.HELD}"
        version = "-" if node["config_version"] is None else str(node["config_version"])
        names = (str(node["id"]), node["name"] or "-", node["ip"], node["status"], node["role"])
        rows.append((*names, str(node["priority"]), version, why))
    return render.table(rows)
