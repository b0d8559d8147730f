"""List the nodes in cman_tool's format. The column Sts shows M (member), J (joining), d (disallowed) or X (not a member). The
column Inc shows the number of the ring in which the node joined."""

import argparse
import json
import time
from collections.abc import Callable, Iterator, Sequence

from corolistener.answers.members import Member, Members
from corolistener.cli.common import session
from corolistener.cli.common.colour import GREEN, RED, YELLOW, colourize
from corolistener.cli.common.parser import Parser, split_nonempty_list
from corolistener.cli.common.printing import print_lines
from corolistener.wire.control.arguments import replace_control_characters

HEAD = "Node  Sts   Inc   Joined               Name"
LETTERS = {"member": "M", "leaving": "M", "joining": "J", "disallowed": "d", "dead": "X"}
COLOURS = {"M": GREEN, "J": YELLOW, "d": YELLOW, "X": RED}
FIELDS: dict[str, Callable[[Member], object]] = {
    "id": lambda node: node["id"],
    "name": lambda node: replace_control_characters(node["name"] or next(iter(node["addresses"]), "-")),
    "type": lambda node: LETTERS.get(node["state"], "X"),
    "addr": lambda node: replace_control_characters(",".join(node["addresses"])) or "-",
    "votes": lambda node: node["votes"],
    "exp": lambda node: node["expected"] or "-",
    "state": lambda node: node["state"],
}


def add_arguments(parser: Parser) -> None:
    """Add the arguments -a, -F, --json."""
    form = parser.add_mutually_exclusive_group()
    parser.add_argument("-a", "--addresses", action="store_true", help="also show the addresses of each node")
    form.add_argument(
        "-F",
        "--fields",
        type=_parse_fields,
        metavar="FIELD,...",
        help=f"print only these fields, for scripts: {','.join(FIELDS)}",
    )
    form.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def _parse_fields(text: str) -> list[str]:
    fields = split_nonempty_list(text)
    for name in fields:
        if name not in FIELDS:
            raise argparse.ArgumentTypeError(f"unknown field {name!r}; one of {', '.join(FIELDS)}")
    return fields


def run(args: argparse.Namespace) -> int:
    """Print the nodes and return 0. Raises ClientError if the daemon cannot be reached."""
    with session.open_reader(args.config) as daemon:
        session.warn_of_panic(daemon.status())
        answer: Members = daemon.request("nodes", {})
    nodes = answer["nodes"]
    if args.json:
        print(json.dumps(nodes, indent=2))
    elif args.fields:
        for node in nodes:
            print(*(FIELDS[name](node) for name in args.fields))
    else:
        print_lines(table_lines(nodes, args.addresses))
    return 0


def table_lines(nodes: Sequence[Member], addresses: bool) -> Iterator[str]:
    """Yield the lines of the node table in the format of `cman_tool nodes`. Times are in the local time zone."""
    if count := sum(node["state"] == "disallowed" for node in nodes):
        yield f"NOTE: There {'is 1 disallowed node' if count == 1 else f'are {count} disallowed nodes'}."
        yield "NOTE: All members show the same list. `corolistener status` says what happens next."
    yield HEAD
    for node in nodes:
        letter = str(FIELDS["type"](node))
        joined = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(node["joined"])) if node["joined"] else ""
        state = colourize(letter, COLOURS[letter])
        yield f"{node['id']:4}   {state}  {node['incarnation']:5}   {joined:19}  {FIELDS['name'](node)}"
        if addresses and node["addresses"]:
            yield f"       Addresses: {replace_control_characters(' '.join(node['addresses']))}"
