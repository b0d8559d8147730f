"""Implements the hooks that talk to both VMmanager and the daemon. Their scripts in vmmgr_hooks/ are thin wrappers."""

import argparse
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from corolistener.cli.common import session
from corolistener.cli.common.parser import EX_USAGE, complain
from corolistener.client import Client, ClientError, connect_admin
from corolistener.core.model.config import node_display_name
from corolistener.core.protocol import commands
from corolistener.errors import ConfigError, RequestRefused

MGRCTL_S = 30
TEMPORARY = ("busy", "no-master", "timed-out", "no-manager")
"""Error codes that indicate a temporary failure, so that a retry may succeed."""
WAITING = ("manager", "no-room")
"""Reason codes (key `why`) of a VM that is waiting for a new node.

With these codes, it is already proven that the VM's old node runs nothing.
"""
VALUES = {
    "ip": (r"[0-9A-Fa-f.:]+", "an IP address"),
    "name": (r"\S+", "a name without blanks"),
    "priority": (r"[0-9]{1,10}", "a whole number"),
    "replication": (r"on|off", "on or off"),
}
"""The node attributes that the manager may change. Each attribute has a regex for its valid values, and a description of the
format."""


def add_subcommands(verbs: Any) -> None:
    """Add the subcommands `node-changed`, `relocate` and `placed` to `hooks`."""
    text = "called by the manager: update the nodelist after a node has changed"
    changed = verbs.add_parser("node-changed", help=text, description=f"{text}. Exit status 75: try again later.")
    changed.add_argument("change", choices=("add", "edit", "remove"))
    changed.add_argument("id", metavar="ID", type=int, help="the node's id, in the manager and in corosync.conf")
    text = f"{', '.join(VALUES)}; by default the values are read from mgrctl"
    changed.add_argument("values", metavar="KEY=VALUE", nargs="*", default=[], help=text)
    changed.set_defaults(perform=partial(_run_as_hook, _on_node_changed))
    relocate = verbs.add_parser(
        "relocate", help="called by the daemon: start lost VMs on the manager's nodes with the fewest VMs"
    )
    relocate.set_defaults(perform=partial(_run_as_hook, _relocate_waiting_vms))
    placed = verbs.add_parser("placed", help="called by the daemon: record the node of each VM in the manager")
    placed.set_defaults(perform=partial(_run_as_hook, _correct_placements))


def _run_as_hook(work: Callable[[argparse.Namespace], int], args: argparse.Namespace) -> int:
    """Call `work` and return its exit status.

    Return 75 (EX_TEMPFAIL) if the daemon or the manager is temporarily unavailable.
    """
    try:
        return work(args)
    except (ClientError, RequestRefused) as error:
        if isinstance(error, RequestRefused) and error.code not in TEMPORARY:
            raise
        complain(error.why)
        return os.EX_TEMPFAIL


def call_mgrctl(mgrctl: str, function: str, *values: str) -> list[dict[str, str]]:
    """Call a function of the manager, and return the listed elements, each from a line `key=value key=value ...`.

    Raises ConfigError if mgrctl cannot be run, RequestRefused if the manager does not answer.
    """
    words = [mgrctl, "-m", "vmmgr", function, *values]
    try:
        done = subprocess.run(
            words, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", timeout=MGRCTL_S, check=False
        )
    except OSError as error:
        raise ConfigError(mgrctl, 0, f"{error.strerror}: install VMmanager, or correct [vmmgr] mgrctl") from None
    except subprocess.TimeoutExpired:
        raise RequestRefused("no-manager", f"{' '.join(words)}: no answer for {MGRCTL_S} s") from None
    if done.returncode or done.stdout.startswith("ERROR"):
        why = (done.stdout + done.stderr).strip().partition("\n")[0] or f"exit {done.returncode}"
        raise RequestRefused("no-manager", f"{' '.join(words)}: {why}")
    parts = (re.split(r"(?<!\S)(\w+)=", line) for line in done.stdout.splitlines())
    lines = (dict(zip(each[1::2], map(str.rstrip, each[2::2]), strict=True)) for each in parts)
    return [node for node in lines if "id" in node]


def _on_node_changed(args: argparse.Namespace) -> int:
    """Update the nodelist after a node was changed in the manager. Idempotent, because only values that differ are written."""
    from corolistener.host.corosync_conf import Versions

    settings = session.load_settings(args.config)
    cluster, _ = Versions(settings.cluster.corosync_conf).load()
    entry = next((each for each in cluster.nodes if each.id == args.id), None)
    if args.change == "remove":
        return _change_nodelist(args, "node-remove", {} if entry is not None else None)
    wanted = _new_node_attributes(args, settings.vmmgr.mgrctl)
    address = wanted.pop("ip", None)
    if entry is None:
        if args.change == "edit" or address is None:
            raise RequestRefused("no-such-node", f"node {args.id} is not in the nodelist: `add {args.id} ip=ADDRESS` adds it")
        return _change_nodelist(args, "node-add", {"address": address, **wanted})
    if address not in (None, entry.address):
        why = f"{node_display_name(cluster.nodes, args.id)} has the id {args.id} and the address {entry.address}, not {address}"
        word = commands.node_argument(args.id, {each.id: each.name for each in cluster.nodes})
        raise RequestRefused("bad-request", f"{why}: `corolistener node edit {word} --address {address}` changes it")
    replication = {True: "on", False: "off", None: ""}[entry.replication]
    present = {"name": entry.name, "priority": entry.priority, "replication": replication}
    return _change_nodelist(args, "node-edit", {key: value for key, value in wanted.items() if value != present[key]} or None)


def _new_node_attributes(args: argparse.Namespace, mgrctl: str) -> dict[str, Any]:
    """Return the node's new attributes, from the command line or else from the manager. Raises RequestRefused, ConfigError."""
    given = dict(word.partition("=")[::2] for word in args.values)
    if not given:
        node = next((each for each in call_mgrctl(mgrctl, "vmhostnode") if each["id"] == str(args.id)), None)
        if node is None:
            raise RequestRefused("no-such-node", f"the manager has no node {args.id}; see `{mgrctl} -m vmmgr vmhostnode`")
        # Do not copy the node's name from the manager. The manager allows any text as a name, but fence agents rely on the name
        # in the nodelist.
        given = {key: node[key] for key in VALUES if node.get(key) and key != "name"}
    for key, value in given.items():
        if key not in VALUES:
            raise RequestRefused("bad-request", f"unknown key {key!r}; one of {', '.join(VALUES)}")
        if not re.fullmatch(VALUES[key][0], value):
            raise RequestRefused("bad-request", f"{key}: expected {VALUES[key][1]}, found {value!r}")
    return {key: int(value) if key == "priority" else value for key, value in given.items()}


def _change_nodelist(args: argparse.Namespace, verb: str, values: dict[str, Any] | None) -> int:
    if values is None:
        print("nothing to change")
    else:
        session.change_corosync_conf(args.config, verb, {"id": args.id, **values})
    return 0


@dataclass(slots=True)
class Host:
    """A cluster member on which the manager allows VMs to run.

    - `id`: the node's id in the nodelist.
    - `vms`: the number of VMs on the node.
    - `limit`: the maximum number of VMs, or None for no limit.
    """

    id: int
    vms: int
    limit: int | None


def allowed_hosts(listed: list[dict[str, str]], members: list[dict[str, Any]]) -> list[Host]:
    """Return the cluster members that the manager lists and has not blocked. `listed` is the manager's node list."""
    found = []
    for member in members:
        same = _find_manager_node(listed, member)
        if same and same.get("active") != "off" and same.get("disabled") != "on":
            vms = same.get("countvm", "")
            limit = same.get("maxvmcount", "")
            found.append(Host(member["id"], int(vms) if vms.isdecimal() else 0, int(limit) if limit.isdecimal() else None))
    return found


def _find_manager_node(listed: list[dict[str, str]], member: dict[str, Any]) -> dict[str, str]:
    """Return the manager's node with the member's address, or else with its name; {} if the manager has no such node."""
    same = [node for node in listed if node.get("ip") == member["address"]]
    same += [node for node in listed if member["name"] and node.get("name") == member["name"]]
    return same[0] if same else {}


def _read_daemon_facts(hook: str) -> tuple[dict[str, int], list[dict[str, Any]]] | None:
    """Return the node of each VM, and the nodes, from the daemon's facts. Print an error and return None for other input."""
    try:
        facts = json.loads("" if sys.stdin.isatty() else sys.stdin.read())
        members = [{"id": int(each["id"]), "name": each["name"], "address": each["address"]} for each in facts["nodes"]]
        return {vm["name"]: int(vm.get("node", 0)) for vm in facts["vms"]}, members
    except (ValueError, KeyError, TypeError):
        complain(f"expected the daemon's facts on standard input: `corolistener hooks run {hook} --dry-run` shows them")
        return None


def _correct_placements(args: argparse.Namespace) -> int:
    """Correct the nodes of VMs in the manager. One VM that cannot be corrected does not stop the others."""
    if (given := _read_daemon_facts("placed")) is None:
        return EX_USAGE
    places, members = given
    mgrctl = session.load_settings(args.config).vmmgr.mgrctl
    listed = call_mgrctl(mgrctl, "vmhostnode")
    by_id = {member["id"]: _find_manager_node(listed, member) for member in members}
    wanted = {name: by_id[node] for name, node in places.items() if node in by_id}  # a removed node has no entry

    def fetch_misplaced_vms() -> list[dict[str, str]]:
        known = (vm for vm in call_mgrctl(mgrctl, "vm") if vm.get("name") in wanted)
        return [vm for vm in known if vm.get("hostnode", "") not in map(wanted[vm["name"]].get, ("id", "name"))]

    wrong = fetch_misplaced_vms()
    refusals = dict[str, str]()
    for vm in wrong:
        name = vm["name"]
        if not wanted[name]:
            refusals[name] = "the manager lists no node with its address or name"
            continue
        try:
            call_mgrctl(mgrctl, "vm.edit", f"elid={vm['id']}", f"hostnode={wanted[name]['id']}", "sok=ok")
        except RequestRefused as error:
            refusals[name] = error.why
    if wrong and (wrong := fetch_misplaced_vms()):
        name = wrong[0]["name"]
        why = refusals.get(name, "`vm.edit` did not change hostnode")
        where = next(each["name"] or each["address"] for each in members if each["id"] == places[name])
        complain(f"the manager has the wrong node for {len(wrong)} of {len(places)} VMs: {name} is on {where}: {why}")
    return os.EX_TEMPFAIL if wrong else 0


def _relocate_waiting_vms(args: argparse.Namespace) -> int:
    if (given := _read_daemon_facts("relocate")) is None:
        return EX_USAGE
    names, members = given
    settings = session.load_settings(args.config)
    allowed = allowed_hosts(call_mgrctl(settings.vmmgr.mgrctl, "vmhostnode"), members)
    with connect_admin(settings.paths.run, session.CHANGE_SILENCE_S) as daemon:
        problems = [why for name in names if (why := _start_on_allowed_host(daemon, name, allowed))]
    if problems:
        complain(f"{len(problems)} of {len(names)} VMs got no node: {problems[0]}")
    return os.EX_TEMPFAIL if problems else 0


def _start_on_allowed_host(daemon: Client, name: str, allowed: list[Host]) -> str:
    """Start a waiting VM on one of the `allowed` nodes. Nodes with fewer VMs are tried first, until the daemon accepts a node.

    Return "" if the VM no longer waits for a node, else the reason why it could not be started.
    """
    vm = session.find_vm(daemon, name)
    if vm is None or vm["why"] not in WAITING:
        return ""  # an operator has started or stopped the VM in the meantime
    why = f"{name}: every member is blocked in the manager, at its VM limit, or unknown to the manager"
    for host in sorted(allowed, key=lambda host: (host.vms, host.id)):
        if host.limit is not None and host.vms >= host.limit:
            continue
        try:
            daemon.request("vm-start", {"vm": name, "node": host.id})
        except RequestRefused as error:
            if error.code in TEMPORARY:
                raise
            why = error.why
        else:
            host.vms += 1
            print(f"{name}: node {host.id}", file=sys.stderr)
            return ""
    return why
