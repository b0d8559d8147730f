"""Add, list or remove the fence agents of all nodes, and show the installed agents and their options."""

import argparse
import json
from pathlib import Path
from typing import Any

from corolistener.cli.common import modules, session
from corolistener.cli.common.outputs import ListedAgent
from corolistener.cli.common.parser import Parser, complain, optional, seconds, some_nodes
from corolistener.cli.common.printing import print_lines
from corolistener.cli.settings import agent_vetting, changing
from corolistener.cli.settings.changing import Version
from corolistener.core.protocol import commands
from corolistener.coroconf.powerless import is_powerless
from corolistener.effects.fencing import agent_facts
from corolistener.errors import RequestRefused
from corolistener.host.corosync_conf import Versions
from corolistener.settings import editing, schema, showing
from corolistener.settings import types as kinds
from corolistener.settings.schema import Agent
from corolistener.text import render

ACTIONS = ("add", "list", "remove", "programs", "options")


def arguments(parser: Parser) -> None:
    """Add the subcommands of `fence agent`."""
    verbs = parser.add_subparsers(dest="action", metavar="|".join(ACTIONS), required=True)
    add = verbs.add_parser("add", help="add a fence agent on all nodes; it is tried after the present agents")
    add.add_argument("nodes", metavar="NODE,...", type=some_nodes, help="the nodes that it can switch off")
    add.add_argument("program", metavar="PROGRAM", help=f"a path, or the name of a program in {kinds.AGENTS}")
    words = "its options, with {node} or {name} for the node; a password is given as NAME=- (prompt or stdin) or NAME=@FILE"
    # With nargs="*", argparse would refuse these words after an option.
    add.add_argument("options", metavar="NAME=VALUE", nargs="+", default=[], help=words).required = False
    add.add_argument("--timeout", type=seconds, metavar="SECONDS", help="how long one call may take (default: 60)")
    add.add_argument("--then", choices=("on", "off"), help="whether the node is switched on again (default: on)")
    add.add_argument("--group", type=optional, metavar="NAME", help="agents of one group switch a node off only together")
    listed = verbs.add_parser("list", help="list this node's fence agents in the order in which they are tried")
    listed.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    remove = verbs.add_parser("remove", help="remove a fence agent on all nodes")
    remove.add_argument("number", metavar="NUMBER", type=int, help="as `fence agent list` shows it")
    verbs.add_parser("programs", help="list the installed fence agents that can switch a node off")
    described = verbs.add_parser("options", help="list the options of a fence agent, as its metadata describes them")
    described.add_argument("program", metavar="PROGRAM", help="as `fence agent programs` shows it, or a path")


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return its exit status."""
    return dict(zip(ACTIONS, (_add, _list, _remove, _programs, _describe), strict=True))[args.action](args)


def _add(args: argparse.Namespace) -> int:
    if "=" in args.program:
        raise RequestRefused("bad-request", "the program is missing: `fence agent add NODE,... PROGRAM NAME=VALUE ...`")
    nodes = session.node_ids(args.config, args.nodes)
    given = {"timeout_s": args.timeout, "then": args.then, "group": args.group or None}
    given["options"] = _options(args.options) or None
    agent = {"nodes": nodes, "program": args.program} | {key: value for key, value in given.items() if value is not None}
    made, names = _made(agent), _nodelist(args.config)
    remarks = agent_vetting.vet(made, names)

    def edited(base: Version) -> str:
        present = showing.agents(base.tables)
        return base.text if agent in present else editing.with_agents(base.text, [*present, agent])

    session.tell_names(args.config, args.nodes)
    changing.change(args.config, edited, [showing.AGENTS])
    for remark in (*remarks, *agent_vetting.unused(made, session.load(args.config), names)):
        complain(remark)
    print(f"`corolistener fence --test {commands.node_argument(nodes[0], names)}` tests the agent")
    return 0


def _made(table: dict[str, Any]) -> Agent:
    """Return the agent that this table of the settings describes. Raises RequestRefused."""
    reading = schema.read_alone(editing.with_agents("", [table]).encode(errors="replace"), "")
    for problem in reading.problems:
        raise RequestRefused("bad-request", problem.why)
    agent: Agent = reading.made_elements(showing.AGENTS)[0]
    return agent


def _nodelist(config: str | None) -> dict[int, str]:
    """Return the names of the nodes by id; '' for a node without a name."""
    with session.reader(config) as daemon:
        return {node["id"]: node["name"] for node in daemon.status()["nodes"]}


def _programs(args: argparse.Namespace) -> int:
    found = sorted(path.name for path in Path(kinds.AGENTS).glob("fence_*") if not is_powerless(agent_facts.real(str(path))))
    print_lines(found or [f"{kinds.AGENTS} has no fence agents: {modules.advice('fence-agents')}"])
    return 0


def _describe(args: argparse.Namespace) -> int:
    agent = _made({"nodes": [1], "program": args.program})
    if not (parameters := agent_vetting.facts_of(agent).parameters):
        raise RequestRefused("refused", f"{agent.program} has no metadata, so its options are neither listed nor checked")
    rows = [(each.names[0], each.kind, "required" if each.required else each.default or "-", each.text) for each in parameters]
    print_lines(render.table([("option", "value", "default", "meaning"), *rows]))
    return 0


def _options(words: list[str]) -> dict[str, Any]:
    options: dict[str, Any] = {}
    for position, (name, equals, given) in enumerate((word.partition("=") for word in words), 1):
        if not equals or not kinds.OPTION_FORM.fullmatch(name):
            raise RequestRefused("bad-request", f"option {position} of the agent: expected NAME=VALUE")
        if name in options:
            raise RequestRefused("bad-request", f"the option {name} is given twice")
        read = changing.indirect(name, given)
        if read is None and showing.is_secret_option(name, given):
            raise changing.exposed(name)
        options[name] = read or {"true": True, "false": False}.get(given, given)
    return options


def _list(args: argparse.Namespace) -> int:
    """List the agents of this node's own file, which have no number, and then the shared agents."""
    session.head_listing(args.config)
    shared_text = changing.installed(args.config).text
    shared = schema.read_alone(shared_text.encode(), "").made_elements(showing.AGENTS)
    settings = session.load(args.config)
    own = settings.own_agents()
    numbered: list[tuple[int | None, Agent]] = [*((None, each) for each in own), *enumerate(shared, 1)]
    rows = [
        ListedAgent(
            number=number,
            nodes=[str(node) for node in agent.nodes],
            program=agent.program,
            timeout_s=agent.timeout_s,
            then=agent.then,
            group=agent.group,
            options=showing.masked_options(dict(agent.options)),
        )
        for number, agent in numbered
    ]
    if args.json:
        print(json.dumps(rows, indent=2))
    elif not rows:
        print("no fence agents: `corolistener fence agent add NODE PROGRAM NAME=VALUE ...` adds one")
    else:
        names = {str(node.id): node.name for node in Versions(settings.cluster.corosync_conf).load()[0].nodes}
        head = ("number", "nodes", "program", "timeout", "then", "group", "options")
        print_lines(render.table([head, *(_row(each, names) for each in rows)]))
    return 0


def _row(agent: ListedAgent, names: dict[str, str]) -> tuple[str, ...]:
    nodes = ",".join(names.get(node) or node for node in agent["nodes"])
    options = " ".join(f"{name}={value}" for name, value in agent["options"].items())
    calls = (agent["program"], f"{agent['timeout_s']:g} s", agent["then"], agent["group"] or "-")
    return (str(agent["number"] or "own file"), nodes, *calls, options or "-")


def _remove(args: argparse.Namespace) -> int:
    listed = showing.agents(changing.installed(args.config).tables)
    if not 1 <= args.number <= len(listed):
        own = f"an agent without a number is in {changing.own_path(args.config)}"
        raise RequestRefused("bad-request", f"`corolistener fence agent list` has no agent {args.number}; {own}")
    agent = listed[args.number - 1]  # a concurrent change may renumber the agents

    def edited(base: Version) -> str:
        return editing.with_agents(base.text, [each for each in showing.agents(base.tables) if each != agent])

    changing.change(args.config, edited, [showing.AGENTS])
    print(f"removed {showing.agent_line(agent)}")
    return 0
