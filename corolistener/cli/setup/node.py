"""List, add, edit or remove nodes of the cluster. A change updates nodelist and expected_votes on all nodes together."""

import argparse
import ipaddress
import json
from typing import Any, cast

from corolistener.answers.changes import JoinToken
from corolistener.answers.vms import Carrier
from corolistener.cli.common import session
from corolistener.cli.common.outputs import ListedNode
from corolistener.cli.common.parser import EX_USAGE, Parser, complain, parse_optional_name, split_nonempty_list, whole_number
from corolistener.cli.common.printing import print_lines
from corolistener.cli.setup import last_copies
from corolistener.errors import CorolistenerError, RequestRefused
from corolistener.settings.words import NONE
from corolistener.text import render, vm_text

ACTIONS = ("list", "add", "edit", "remove")
PRIORITY_MOST = 2**31 - 1
NODEID_MOST = 2**32 - 1
LISTED = ("id", "name", "address", "priority", "replication")
"""The columns of `node list` that come from corosync.conf. The other columns come from the daemon."""


def add_arguments(parser: Parser) -> None:
    """Add the subcommands of `node`."""
    verbs = parser.add_subparsers(dest="action", metavar="|".join(ACTIONS), required=True)
    listed = verbs.add_parser("list", help="list the nodes, their memory, and whether they accept VMs")
    listed.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    add = verbs.add_parser("add", help="add nodes in one transaction, and print the join command for them")
    words = "the ring address of each node; with several links, one address per link: A,B"
    add.add_argument("addresses", metavar="ADDRESS", nargs="*", type=_parse_addresses, help=words)
    add.add_argument("--address", type=_parse_addresses, help="the same as one ADDRESS")
    add.add_argument(
        "--id",
        type=whole_number(1, NODEID_MOST),
        help="node id when adding a single node (default: the lowest unused id from 2)",
    )
    _add_node_options(add)
    edit = verbs.add_parser("edit", help="change the name, priority, replication or address of a node")
    edit.add_argument("node", metavar="NODE", help="id or name")
    edit.add_argument("--address", type=_parse_addresses, help="new ring address of a stopped node; with several links: A,B")
    _add_node_options(edit)
    remove = verbs.add_parser("remove", help="remove a node from the nodelist; it must not be a current member")
    remove.add_argument("node", metavar="NODE", help="id or name")
    remove.add_argument("--force", action="store_true", help="also if it has the only current copy of a mirror")


def _add_node_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--name", type=parse_optional_name, help="the name of the node, or none")
    parser.add_argument("--priority", type=_parse_priority, metavar="N", help="the member with the highest priority is master")
    parser.add_argument("--replication", choices=("on", "off"), help="whether the node has a database replica")


def _parse_addresses(text: str) -> str:
    """Validate and normalize the comma-separated IP addresses of one node."""
    return ",".join(map(_parse_address, split_nonempty_list(text)))


def _parse_address(text: str) -> str:
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        raise argparse.ArgumentTypeError(f"expected an IPv4 or IPv6 address, found {text!r}") from None


def _parse_priority(text: str) -> int:
    return 0 if text.lower() == NONE else whole_number(0, PRIORITY_MOST)(text)


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return its exit status."""
    return dict(zip(ACTIONS, (_run_list, _run_add, _run_edit, _run_remove), strict=True))[args.action](args)


def _run_list(args: argparse.Namespace) -> int:
    from corolistener.host.corosync_conf import Versions

    cluster, _ = Versions(session.load_settings(args.config).cluster.corosync_conf).load()
    listed = {int(node.id): {key: getattr(node, key) for key in LISTED} for node in cluster.nodes}
    carriers = _fetch_carriers(args.config)
    merged = [{**dict.fromkeys(LISTED), **carriers.get(node, {}), **listed.get(node, {})} for node in {**listed, **carriers}]
    nodes = cast(list[ListedNode], merged)
    if args.json:
        print(json.dumps(nodes, indent=2))
    else:
        print_lines(render.table([(*LISTED, "memory", "free", "VMs", "gets VMs"), *map(_node_row, nodes)]))
    return 0


def _fetch_carriers(config: str | None) -> dict[int, Carrier]:
    """Return each node's VM capacity and whether it accepts VMs, by node id; {} if the daemon does not answer.

    The result includes nodes that were removed from the nodelist but may still have VMs.
    """
    try:
        with session.open_reader(config) as daemon:
            session.warn_of_state(daemon.status(), as_json=True)  # warn on stderr, because shell completion parses stdout
            return {each["id"]: each for each in session.fetch_vm_summary(daemon)["nodes"]}
    except CorolistenerError as error:
        complain(f"{error}; showing only the data from corosync.conf")
        return {}


def _node_row(node: ListedNode) -> tuple[str, ...]:
    priority = "-" if node["priority"] is None else str(node["priority"])
    replication = {True: "on", False: "off", None: "-"}[node["replication"]]
    facts = (str(node["id"]), node["name"] or "-", node["address"] or "-", priority, replication)
    if "takes" not in node:  # the daemon does not answer, or does not know this node
        return (*facts, "-", "-", "-", "-")
    vms = str(node["vms"]) if node["limit"] is None else f"{node['vms']} of {node['limit']}"
    takes = "yes" if node["takes"] else f"no: {render.describe(render.CLOSED, node['why'])}"
    return (*facts, vm_text.format_mib(node["memory_mib"]), vm_text.format_mib(node["free_mib"]), vms, takes)


def _given_node_options(args: argparse.Namespace) -> dict[str, Any]:
    names = ("id", "name", "priority", "replication")
    return {name: getattr(args, name) for name in names if getattr(args, name, None) is not None}


def _run_add(args: argparse.Namespace) -> int:
    addresses = [*args.addresses, *filter(None, [args.address])]
    given = _given_node_options(args)
    if mistake := _add_usage_error(addresses, given):
        complain(mistake)
        return EX_USAGE
    waiting = _listed_but_absent(args.config, addresses)
    if new := [each for each in addresses if each not in waiting]:
        which = {"address": new[0]} if len(new) == 1 else {"addresses": new}
        try:
            session.change_corosync_conf(args.config, "node-add", {**which, **given})
        except RequestRefused as refused:
            if refused.code == "refused" and (joined := _addresses_of_members(args.config, new)):
                why = f"the node with {joined[0]} is a member already, so nothing was changed"
                raise RequestRefused(refused.code, why) from None
            raise
    _print_join_instructions(args, addresses)
    return 0


def _add_usage_error(addresses: list[str], given: dict[str, Any]) -> str:
    """Return what is wrong with the arguments of `node add`, or ""."""
    if not addresses:
        return "the following arguments are required: ADDRESS"
    if twice := next((each for each in addresses if addresses.count(each) > 1), None):
        return f"{twice} is given twice"
    single = [f"--{name}" for name in ("id", "name") if name in given]
    if single and len(addresses) > 1:
        verb = "is" if len(single) == 1 else "are"
        return f"{' and '.join(single)} {verb} for one node, not for {len(addresses)}: add that node alone"
    return ""


def _listed_but_absent(config: str | None, addresses: list[str]) -> list[str]:
    """Return the addresses of the given nodes that are already in the nodelist but not in the ring.

    Such nodes are not added again. They only need a new join token.
    """
    with session.open_reader(config) as daemon:
        absent = {node["ip"] for node in daemon.status()["nodes"] if node["status"] != "joined"}
    return [each for each in addresses if each.partition(",")[0] in absent]


def _addresses_of_members(config: str | None, addresses: list[str]) -> list[str]:
    with session.open_reader(config) as daemon:
        joined = {node["ip"] for node in daemon.status()["nodes"] if node["status"] == "joined"}
    return [each for each in addresses if each.partition(",")[0] in joined]


def _print_join_instructions(args: argparse.Namespace, addresses: list[str]) -> None:
    """Print the join command, and a separate join token for each node."""
    what = f"{args.name or addresses[0]} is" if len(addresses) == 1 else f"{vm_text.join_words(addresses)} are"
    print(f"{what} in the nodelist. On {'the' if len(addresses) == 1 else 'each'} new machine, as root:")
    try:
        answers: list[JoinToken] = [session.request(args.config, "join-token", {}) for _ in addresses]
    except RequestRefused as error:
        complain(f"no token: {error}; copy the key to the new machine first")
        print("  corolistener config pull --from ADDRESS-OF-A-MEMBER")
        print("  systemctl enable --now corosync corolistener")
        return
    print(f"  {render.join_command(answers[0]['from'])}")
    if len(addresses) == 1:
        print(f"It asks for this token, which works once, within an hour: {answers[0]['token']}")
        return
    print("It asks for a token, which works once, within an hour:")
    for address, answer in zip(addresses, answers, strict=True):
        print(f"  on {address}: {answer['token']}")


def _run_edit(args: argparse.Namespace) -> int:
    from corolistener.cli.setup import new_address

    changes = _given_node_options(args)
    if not changes and not args.address:
        raise RequestRefused("bad-request", "nothing to change: give --name, --priority, --replication or --address")
    node = session.resolve_node(args.config, args.node)
    session.print_node_names(args.config, [args.node])
    if args.address:
        new_address.assign_to_node(args.config, node, args.address.split(","))
    if changes and _has_values(args.config, node, changes):
        print("nothing to change: the node has these values already")
    elif changes:
        session.change_corosync_conf(args.config, "node-edit", {"id": node, **changes})
    return 0


def _has_values(config: str | None, node: int, options: dict[str, Any]) -> bool:
    """Return whether the node has the values of these options of `node edit`, on all members."""
    with session.open_admin(config) as daemon:
        status = daemon.status()
    entry = next((each for each in status["nodes"] if each["id"] == node), None)
    if entry is None or not session.is_conf_agreed(status):
        return False
    replication = {True: "on", False: "off", None: None}[entry["replication"]]
    return options.items() <= {"name": entry["name"], "priority": entry["priority"], "replication": replication}.items()


def _run_remove(args: argparse.Namespace) -> int:
    from corolistener.cli.setup import leftovers

    session.print_node_names(args.config, [args.node])
    node = session.resolve_node(args.config, args.node)
    with session.open_admin(args.config) as daemon:
        status = daemon.status()
    mirrors = status.get("mirrors", ())
    name = vm_text.node_name(vm_text.node_names(status["nodes"]), node)
    if not args.force and (why := last_copies.why_host_is_needed(mirrors, node, name)):
        raise RequestRefused("needed", f"{why}; if {name} is lost for good, see `corolistener mirror discard --help`")
    session.change_corosync_conf(args.config, "node-remove", {"id": node})
    if remains := last_copies.describe_leftover_data(mirrors, node, name):
        print(remains)
    leftovers.warn_of_stale_references(args.config, node, name)
    return 0
