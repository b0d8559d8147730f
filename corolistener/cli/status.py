"""Show the status of this node's daemon."""

import argparse
import json
from collections.abc import Iterator

from corolistener.answers.diagnosis import Diagnosed
from corolistener.answers.losses import Tolerance
from corolistener.answers.status import Address, Ledger, Status
from corolistener.cli.common import session
from corolistener.cli.common.colour import RED, YELLOW, colourize
from corolistener.cli.common.parser import Parser
from corolistener.cli.common.printing import print_lines
from corolistener.core.placement.obstacles import format_loss_of
from corolistener.diagnosis.causes import group_by_cause
from corolistener.diagnosis.problems import fetch_diagnosis, healthy_duties
from corolistener.text import database_text, hold_text, mirror_text, render, vm_text, watchdog_text
from corolistener.wire.control.arguments import replace_control_characters

LABEL = vm_text.LABEL
COLOURS = {"error": RED, "warning": YELLOW, "note": 0}


def add_arguments(parser: Parser) -> None:
    """Add the argument --json."""
    parser.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Print the status and return 0. Raises ClientError if the daemon cannot be reached."""
    with session.open_reader(args.config) as daemon:
        status = fetch_diagnosis(daemon.request)
    if args.json:
        session.warn_of_state(status, True)
        print(json.dumps(status, indent=2))
    else:
        print_lines(status_lines(status))
    return 0


def status_lines(status: Diagnosed) -> Iterator[str]:
    """Yield the human-readable status: the problems, labelled lines about this node, and a table of all nodes."""
    if status["panic"]:
        yield from (render.panic_warning(status["panic"]), "")
    for group in group_by_cause(status["problems"]):
        first, *rest = map(replace_control_characters, group.text_lines())
        yield colourize(f"{group.level + ':':{LABEL}}", COLOURS[group.level]) + first
        yield from (" " * LABEL + line for line in rest)
    if status["problems"]:
        yield ""
    if not status["quorate"]:
        yield render.NO_QUORUM
    yield from vm_text.format_labelled_lines(labelled_facts(status))
    yield ""
    yield from node_table_lines(status)


def labelled_facts(status: Diagnosed) -> Iterator[tuple[str, str]]:
    """Yield (label, text) for each status line about this node."""
    node, lease, names = status["node"], status["lease"], vm_text.node_names(status["nodes"])
    yield "version", _describe_version(status)
    yield "node", f"{node['name'] or 'no name'}, id {node['id']}, {node['address']}"
    if reset := status.get("last_reset"):
        yield "last reset", hold_text.describe_reset(reset["at"], reset["why"])
    yield "cluster", f"{status['cluster']}, " + ("quorate" if status["quorate"] else "NOT quorate")
    yield from _membership_facts(status)
    yield "ring", f"{status['ring'] or 'none'}, epoch {status['epoch'] or 'none'}"
    yield from _disk_facts(status)
    yield from _arbiter_facts(status, names)
    if "xapi" in status:
        yield "xapi", render.describe(render.XAPI, status["xapi"])
    yield "role", _describe_role(status, names)
    yield "lease", f"valid for {render.duration(lease['ms_left'])}" if lease["valid"] else "none"
    if "watchdog" in status:
        yield "watchdog", watchdog_text.status_line(status["watchdog"])
    if "hold" in status:
        yield "hold", render.describe(hold_text.OWN, status["hold"])
    if doing := render.describe(render.PHASE, status["phase"]):
        yield "doing", doing
    yield "cloud IP", _describe_cloud_ip(status["address"])
    yield "service", _describe_service(status)
    yield from (("health", f"{topic} {text}") for topic, text in healthy_duties(status))
    yield from (("database", line) for line in database_text.status_lines(status, warnings=False))
    yield "config", _describe_config(status)
    yield "ledger", _describe_ledger(status["ledger"], names)
    yield from _vm_facts(status)
    if "mirrors" in status:
        yield "mirrors", mirror_text.summarize_redundancy(status["mirrors"])
    yield from _drill_facts(status, names)


def _drill_facts(status: Status, names: dict[int, str]) -> Iterator[tuple[str, str]]:
    for node, name in names.items():
        if passed := [each for each in status["drills"] if each["node"] == node and each["passed"]]:
            means = ", ".join(each["means"] for each in passed)
            yield "drill", f"{name} has passed on {min(each['at'] for each in passed)[:10]}: {means}"


def _disk_facts(status: Status) -> Iterator[tuple[str, str]]:
    if beats := [each["disk"] for each in status["nodes"] if "disk" in each]:
        moving = sum(each in ("moves", "runs-vms", "released") for each in beats)
        yield "disk", f"the heartbeats of {moving} of {len(beats)} nodes move"


def _arbiter_facts(status: Status, names: dict[int, str]) -> Iterator[tuple[str, str]]:
    """Yield the state of the arbiter, and who has its vote."""
    if "arbiter" not in status:
        return
    arbiter = status["arbiter"]
    yield "arbiter", render.describe(render.ARBITER, arbiter["state"])
    holders, without = (
        ", ".join(vm_text.node_name(names, n) for n in each) for each in (arbiter["holders"], arbiter["without"])
    )
    if holders:
        yield "arbiter", f"held by {holders}, without {without}"


def _describe_cloud_ip(address: Address | None) -> str:
    if address is None:
        return "none is configured"
    return f"{address['ip']}/{address['prefix']} on {address['device']}, {render.describe(render.STATE, address['state'])}"


def _describe_service(status: Status) -> str:
    """Return the state of the service and its lock files."""
    if status["service"]["state"] == "none":
        return "none is configured"
    taken = [name for name in ("service", "relocated") if status["locks"][name]]
    return f"{status['service']['state']}, lock files: {', '.join(taken) or 'none'}"


def _describe_version(status: Status) -> str:
    level = f", protocol level {status['level']}" if status["level"] else ""
    return f"{status['version']}{level}, running for {render.duration(status['uptime_ms'])}"


def _membership_facts(status: Diagnosed) -> Iterator[tuple[str, str]]:
    """Yield the status lines about membership, with the same information as `cman_tool status`."""
    if (info := status.get("info")) is None:
        return
    names, state = vm_text.node_names(status["nodes"]), render.describe(render.MEMBERSHIP, info["state"])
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
    config, file = status["config"], status["file"]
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
    """Yield the numbers of VMs by state, and the losses that they survive."""
    if "vms" in status and (states := status["vms"]["states"]):
        yield "VMs", ", ".join(f"{number} {state}" for state, number in sorted(states.items()))
    if "vms" in status and (count := status["vms"]["unprotected"]):
        yield (
            "not protected",
            f"{vm_text.format_count(count)}, running but unmanaged; `corolistener vm list` on its node says why",
        )
    if (found := status.get("tolerance")) is not None:
        yield "tolerates", describe_tolerance(found)
        if found["load_percent"] is not None:
            yield "load", f"{found['load_percent']} % of the memory without the biggest node"


def describe_tolerance(found: Tolerance) -> str:
    """Return the losses that the cluster survives."""
    if not found["any"]:
        return "perhaps not even the loss of one node; see `corolistener plan --any 1`"
    if not found["pinned"]:
        return format_loss_of(found["any"])
    if not found["covered"]:
        return "no loss of a node with VMs: no VM can fail over"
    return f"{format_loss_of(found['any'])}, except for {vm_text.format_count(len(found['pinned']))} that cannot fail over"


def node_table_lines(status: Status) -> Iterator[str]:
    """Yield a table of the nodes. The last column gives the reasons why a node cannot be master."""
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
