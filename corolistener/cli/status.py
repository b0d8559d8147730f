"""Show the status of this node's daemon."""

import argparse
import contextlib
import json
from collections.abc import Iterator
from typing import cast

from corolistener.answers.losses import Tolerance
from corolistener.answers.status import Address, Debt, Ledger, Status
from corolistener.answers.vms import VmCounts
from corolistener.cli.common import session
from corolistener.cli.common.outputs import FullStatus
from corolistener.cli.common.parser import Parser
from corolistener.client import Client
from corolistener.core.placement.obstacles import loss_of
from corolistener.errors import RequestRefused
from corolistener.text import arming_text, database_text, health_text, render, vm_text

LABEL = 14


def arguments(parser: Parser) -> None:
    """Add the argument --json."""
    parser.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Print the status and return 0. Raises ClientError if the daemon cannot be reached."""
    with session.reader(args.config) as daemon:
        status = fetch(daemon)
    if args.json:
        session.tell_state(status, True)
        print(json.dumps(status, indent=2))
    else:
        print("\n".join(lines(status)))
    return 0


def fetch(daemon: Client) -> FullStatus:
    """Return what `status --json` prints. Raises ClientError."""
    status = cast(FullStatus, daemon.status())
    with contextlib.suppress(RequestRefused):  # an older daemon does not support these requests; `layout` needs a quorum
        told = session.summary(daemon)
        status["vms"] = {"states": told["states"], "owed": told["owed"], "misplaced": told["misplaced"], "nodes": told["nodes"]}
        status["info"] = daemon.request("info", {})
        if told["states"]:
            from corolistener.text import tolerance  # it imports the planner, which a cluster without VMs does not need

            status["tolerance"] = tolerance.summary(daemon.request("layout", {}))
    return status


def lines(status: FullStatus) -> Iterator[str]:
    """Yield the human-readable status: labelled lines about this node, followed by a table of all nodes."""
    if first := render.first_lines(status):
        yield from (*first, "")
    for label, text in facts(status):
        yield f"{label + ':':{LABEL}}{text}"
    yield ""
    yield from nodes(status)


def facts(status: FullStatus) -> Iterator[tuple[str, str]]:
    """Yield (label, text) for each status line about this node. Some lines appear only if there is a problem."""
    node, lease = status["node"], status["lease"]
    yield "version", _version(status)
    if status["held_back_by"]:
        yield "upgrade", _upgrade(status["level"], status["held_back_by"])
    yield "node", f"{node['id']} {node['name']} {node['address']}".replace("  ", " ")
    yield "cluster", f"{status['cluster']}, " + ("quorate" if status["quorate"] else "NOT quorate")
    yield from _membership(status)
    yield from _corosync(status)
    if status["unusable"]:
        yield "settings", f"using the last good settings: {status['unusable']}"
    yield "ring", f"{status['ring'] or 'none'}, epoch {status['epoch'] or 'none'}"
    yield from (("disk", line) for line in _disk(status))
    yield from (("arbiter", line) for line in _arbiter(status))
    yield from _xapi(status)
    yield "role", _role(status)
    yield "lease", f"valid for {render.duration(lease['ms_left'])}" if lease["valid"] else "none"
    if status["mode"] != "running":
        yield "mode", render.word(render.MODE, status["mode"])
    if render.word(render.PHASE, status["phase"]):
        yield "doing", _doing(status)
    yield from _cloud_ip(status["address"])
    yield "service", _service(status)
    yield from _health(status)
    yield from (("database", line) for line in database_text.lines(status))
    yield from _configuration(status)
    yield "ledger", _ledger(status["ledger"])
    for debt in status["owed"]:
        yield "owed", _owed(debt, status["quorate"])
    if "vms" in status:
        yield from (*_vms(status["vms"]), *_tolerance(status.get("tolerance")))
    if status["bad_messages"]:
        yield "undecodable", f"{status['bad_messages']} messages from other nodes"


def _disk(status: Status) -> Iterator[str]:
    """Yield the state of the heartbeat disk, and both channels of each node that is missing on one of them."""
    nodes, names = [each for each in status["nodes"] if "disk" in each], vm_text.names_of(status["nodes"])
    if not nodes:
        return
    error = next((each["disk_error"] for each in nodes if "disk_error" in each), "")
    moving = sum(each["disk"] in ("moves", "runs-vms", "released") for each in nodes)
    yield f"this node cannot use it: {error}" if error else f"the heartbeats of {moving} of {len(nodes)} nodes move"
    for each in nodes:
        joined, code = each["status"] == "joined", each["disk"]
        if code != "unknown" and "disk_error" not in each and not (joined and code == "moves"):
            yield f"{names[each['id']]} is {'in' if joined else 'not in'} the ring; {render.word(render.ON_DISK, code)}"


def _arbiter(status: Status) -> Iterator[str]:
    """Yield the state of the arbiter, and who has its vote."""
    if "arbiter" not in status:
        return
    arbiter, names = status["arbiter"], vm_text.names_of(status["nodes"])
    yield ": ".join(filter(None, (render.word(render.ARBITER, arbiter["state"]), arbiter["why"])))
    holders, without = (", ".join(names.get(n, f"node {n}") for n in each) for each in (arbiter["holders"], arbiter["without"]))
    if holders:
        yield f"held by {holders}, without {without}"


def _xapi(status: Status) -> Iterator[tuple[str, str]]:
    if "xapi" in status:
        yield "xapi", render.word(render.XAPI, status["xapi"])


def _cloud_ip(address: Address | None) -> Iterator[tuple[str, str]]:
    """Yield the status lines about the cloud IP."""
    if address is None:
        yield "cloud IP", "none is configured"
        return
    place = f"{address['ip']}/{address['prefix']} on {address['device']}"
    yield "cloud IP", f"{place}, {render.word(render.STATE, address['state'])}"
    for each in address["appeared"]:
        yield "cloud IP", render.appeared(each)


def _service(status: Status) -> str:
    """Return the state of the service and its lock files."""
    taken = [name for name in ("service", "relocated") if status["locks"][name]]
    return f"{status['service']['state']}, lock files: {', '.join(taken) or 'none'}"


def _health(status: Status) -> Iterator[tuple[str, str]]:
    """Yield the status lines about the master's duties and the network. They are the same on every member."""
    for line in health_text.lines(status["health"], status["master"], vm_text.names_of(status["nodes"])):
        text = f"{line.topic} {line.text}" if line.topic in ("cloud IP", "database", "service") else line.text
        label = "health" if text != line.text else line.topic
        yield label, render.coloured(text, render.RED) if line.level == "error" else text


def _configuration(status: Status) -> Iterator[tuple[str, str]]:
    """Yield the status lines about corosync.conf, its rollback, and settings that differ between nodes."""
    yield "config", _config(status)
    if told := status["rolled_back"]:
        yield "rollback", f"version {told['version']} is {render.rolled_back(told)}"
    for each in status["differences"]:
        yield "differs", f"{each['setting']} is {each['there']} on node {each['node']} and {each['here']} here"


def _version(status: Status) -> str:
    level = f", protocol level {status['level']}" if status["level"] else ""
    return f"{status['version']}{level}, running for {render.duration(status['uptime_ms'])}"


def _upgrade(level: int | None, nodes: list[int]) -> str:
    """Return a sentence that names the members with an older version. They keep the cluster at protocol version `level`."""
    who = f"node {nodes[0]} knows" if len(nodes) == 1 else f"nodes {', '.join(map(str, nodes))} know"
    return f"the cluster uses protocol level {level}, because {who} no higher level yet"


def _membership(status: FullStatus) -> Iterator[tuple[str, str]]:
    """Yield the status lines about membership, with the same information as `cman_tool status`."""
    yield from (("disarmed", line) for line in arming_text.exceptions(status))
    if (info := status.get("info")) is None:
        return
    names, state = vm_text.names_of(status["nodes"]), render.word(render.MEMBERSHIP, info["state"])
    yield "membership", f"{state}; {info['members']} of {len(names)} nodes are members, generation {info['generation']}"
    blocked = "" if info["quorate"] else f", {render.coloured('Activity blocked', render.RED)}"
    votes = f"{info['votes']} of {info['expected']} expected, this node has {info['node_votes']}"
    yield "votes", f"{votes}, quorum {info['quorum']}{blocked}"
    for node in info["voteless"]:
        yield "no vote", f"{vm_text.called(names, node)}: `corolistener votes 1 --node {node}` gives it one"
    if len(info["addresses"]) > 1:
        yield "addresses", " ".join(info["addresses"])
    for label, values in (("flags", info["flags"]), ("ports bound", info["ports"])):
        if values:
            yield label, " ".join(map(str, values))
    for key, awaited in info["awaits"].items():
        yield "disallowed", f"{vm_text.called(names, int(key))}: {render.word(render.AWAITS, awaited)}"


def _corosync(status: Status) -> Iterator[tuple[str, str]]:
    """Yield (label, text) for each problem of corosync or its network."""
    if status["foreign"]:
        yield "corosync", status["foreign"]
    for each in status["missing_links"]:
        pair = f"nodes {each['node']} and {each['other']} do not hear each other, but node {each['heard_by']} hears both"
        yield "network", f"{pair}: the three nodes cannot form a stable ring"
    if status["corosync_stopped"]:
        yield "corosync", "stopped on this node until the network is repaired, so that the other nodes can form a ring"


def _role(status: Status) -> str:
    master = "no master" if status["master"] is None else f"the master is node {status['master']}"
    if status["role"] == "master":
        return "master" + ("" if status["acting"] else ", not acting yet")
    return f"{status['role']}, {master}" if status["role"] != "none" else master


def _doing(status: Status) -> str:
    waits = ", ".join(str(node) for node in status["waits_for"])
    return render.word(render.PHASE, status["phase"]) + (f" (node {waits})" if waits else "")


def _config(status: Status) -> str:
    config, file = status["config"], status["file"]
    text = f"version {render.version(config)} is in force"
    if file["sha256"] != config["sha256"]:
        text += f", this node's file is version {render.version(file)}"
    rewriting = render.word(render.REWRITING, config["rewriting"])
    return text + (f"; {rewriting}" if rewriting else "")


def _ledger(ledger: Ledger) -> str:
    """Show the ledger's version and the number of VMs in it. If a majority has not stored the ledger, show the reason."""
    text = f"version {ledger['version']}, {vm_text.count(ledger['placements'])} placed"
    if ledger["without"]:
        text += f"; recovered without {vm_text.enumerated([f'node {node}' for node in ledger['without']])}"
    if ledger["doubt"]:
        text += f"; this node is no witness: {ledger['doubt']}"
    if ledger["waits"]:
        return f"{text}; not open: {ledger['waits']} (`corolistener recover --ledger` forces it open with the available data)"
    if not ledger["open"]:
        return f"{text}; not open, because no quorum has agreed on it yet"
    if ledger["stored"] != ledger["version"]:
        return f"{text}; on this node's disk is version {ledger['stored']}"
    return text if ledger["committed"] else f"{text}; not yet on the disks of a majority"


def _owed(debt: Debt, quorate: bool) -> str:
    """Describe the VMs that may still be running on a lost node.

    If the local node has no quorum, it may itself be isolated. The text then describes the other node as unreachable, not as
    gone.
    """
    proof = f"proven: {render.word(render.PROOF, debt['proof'])}" if debt["proof"] else "no proof yet that it runs nothing"
    if debt["agent_waits_ms"]:
        proof = f"it gets {render.duration(debt['agent_waits_ms'])} more to appear, after a start or an outage of the network"
    if "proof_ms" in debt:
        proof += f"; a timeout proves it in {render.duration(debt['proof_ms'])}"
    if debt.get("agent_said"):
        proof += f"; its fence agent failed: {debt['agent_said']}"
    if debt.get("witness"):
        proof += f"; its fence agent waits for at most {render.duration(debt['witness_ms'])}: {debt['witness']}"
    away = "is gone" if quorate else "this node does not reach"
    return f"{vm_text.count(debt['vms'])} of node {debt['node']}, which {away}; {proof}"


def _vms(vms: VmCounts) -> Iterator[tuple[str, str]]:
    """Yield the status lines about VMs: the counts by state, the reasons why VMs are down, and the nodes in maintenance."""
    states = [f"{number} {state}" for state, number in sorted(vms["states"].items())]
    if states:
        yield "VMs", ", ".join(states)
    for why, number in sorted(vms["owed"].items()):
        yield "owed", f"{vm_text.count(number)}: {render.word(render.OWED, why)}"
    if vms["misplaced"]:
        yield "rules", vm_text.misplaced(vms["misplaced"])
    names = vm_text.names_of(vms["nodes"])
    for each in vms["nodes"]:
        if (maintenance := each["maintenance"]) is not None:
            how = "leaves" if maintenance["leaving"] else "drained" if maintenance["drained"] else "given no VMs"
            by = f", by {maintenance['by']}" if maintenance["by"] else ""
            yield "maintenance", f"{vm_text.called(names, each['id'])}: {how}{by}; {vm_text.count(each['vms'])} there"


def _tolerance(found: Tolerance | None) -> Iterator[tuple[str, str]]:
    """Yield the status lines about the losses that the cluster survives."""
    if found is None:
        return
    text = loss_of(found["any"]) if found["any"] else "no loss for certain; see `corolistener plan --any 1`"
    if found["any"] < found["tolerate"]:
        text += f"; LESS than [vms] tolerate = {found['tolerate']}"
    yield "tolerates", text
    if found["pinned"]:
        yield "pinned", f"{vm_text.enumerated(found['pinned'], vm_text.NAMED_MOST)} cannot fail over"
    if found["load_percent"] is not None:
        yield "load", f"{found['load_percent']} % of the memory without the biggest node"


def nodes(status: Status) -> Iterator[str]:
    """Yield a table of the nodes. The last column gives the reasons why a node cannot be master."""
    rows = [("node", "name", "address", "status", "role", "priority", "config", "")]
    for node in status["nodes"]:
        why = "; ".join(render.obstacle(node, code) for code in node["why"])
        version = "-" if node["config_version"] is None else str(node["config_version"])
        names = (str(node["id"]), node["name"] or "-", node["ip"], node["status"], node["role"])
        rows.append((*names, str(node["priority"]), version, why))
    return render.table(rows)
