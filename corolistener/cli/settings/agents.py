"""Add, list or remove the fence agents of all nodes, and show the installed agents and their options."""

import argparse
import json
from pathlib import Path
from typing import Any

from corolistener.cli.common import modules, session
from corolistener.cli.common.outputs import ListedAgent
from corolistener.cli.common.parser import Parser, complain, parse_node_list, parse_optional_name, parse_seconds
from corolistener.cli.common.printing import print_lines
from corolistener.cli.settings import agent_vetting, changing
from corolistener.cli.settings.changing import Version
from corolistener.core.protocol import commands
from corolistener.coroconf.powerless import is_powerless
from corolistener.effects.fencing import agent_facts
from corolistener.errors import RequestRefused
from corolistener.host.corosync_conf import Versions
from corolistener.settings import editing, redaction, schema
from corolistener.settings import types as kinds
from corolistener.settings.schema import Agent
from corolistener.text import render

ACTIONS = ("add", "list", "remove", "programs", "options")


def add_arguments(parser: Parser) -> None:
    """Add the subcommands of `fence agent`."""
    verbs = parser.add_subparsers(dest="action", metavar="|".join(ACTIONS), required=True)
    add = verbs.add_parser("add", help="add a fence agent on all nodes; it is tried after the present agents")
    add.add_argument("nodes", metavar="NODE,...", type=parse_node_list, help="the nodes that it can switch off")
    add.add_argument("program", metavar="PROGRAM", help=f"a path, or the name of a program in {kinds.AGENTS}")
    words = "its options, with {node} or {name} for the node; a password is given as NAME=- (prompt or stdin) or NAME=@FILE"
    # With nargs="*", argparse would refuse these words after an option.
    add.add_argument("options", metavar="NAME=VALUE", nargs="+", default=[], help=words).required = False
    add.add_argument("--timeout", type=parse_seconds, metavar="SECONDS", help="how long one call may take (default: 60)")
    add.add_argument("--then", choices=("on", "off"), help="whether the node is switched on again (default: on)")
    add.add_argument(
        "--group", type=parse_optional_name, metavar="NAME", help="agents of one group switch a node off only together"
    )
    listed = verbs.add_parser("list", help="list this node's fence agents in the order in which they are tried")
    listed.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    remove = verbs.add_parser("remove", help="remove a fence agent on all nodes")
    remove.add_argument("number", metavar="NUMBER", type=int, help="as `fence agent list` shows it")
    verbs.add_parser("programs", help="list the installed fence agents that can switch a node off")
    described = verbs.add_parser("options", help="list the options of a fence agent, as its metadata describes them")
    described.add_argument("program", metavar="PROGRAM", help="as `fence agent programs` shows it, or a path")


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return its exit status."""
    return dict(zip(ACTIONS, (_run_add, _run_list, _run_remove, _run_programs, _run_options), strict=True))[args.action](args)


def _run_add(args: argparse.Namespace) -> int:
    if "=" in args.program:
        raise RequestRefused("bad-request", "the program is missing: `fence agent add NODE,... PROGRAM NAME=VALUE ...`")
    nodes = session.resolve_nodes(args.config, args.nodes)
    given = {"timeout_s": args.timeout, "then": args.then, "group": args.group or None}
    given["options"] = _parse_agent_options(args.options) or None
    agent = {"nodes": nodes, "program": args.program} | {key: value for key, value in given.items() if value is not None}
    made = _agent_from_table(agent)
    names = _fetch_nodelist_names(args.config)
    remarks = agent_vetting.validate_agent(made, names)

    def with_agent_added(base: Version) -> str:
        present = redaction.fence_agents_in(base.tables)
        return base.text if agent in present else editing.with_agents(base.text, [*present, agent])

    session.print_node_names(args.config, args.nodes)
    changing.apply_edit(args.config, with_agent_added, [redaction.AGENTS])
    for remark in (*remarks, *agent_vetting.reasons_not_used(made, session.load_settings(args.config), names)):
        complain(remark)
    print(f"`corolistener fence --test {commands.node_argument(nodes[0], names)}` tests the agent")
    return 0


def _agent_from_table(table: dict[str, Any]) -> Agent:
    """Return the agent that this table of the settings describes. Raises RequestRefused."""
    reading = schema.read_shared_alone(editing.with_agents("", [table]).encode(errors="replace"), "")
    for problem in reading.problems:
        raise RequestRefused("bad-request", problem.why)
    agent: Agent = reading.build_array_of_tables(redaction.AGENTS)[0]
    return agent


def _fetch_nodelist_names(config: str | None) -> dict[int, str]:
    """Return the names of the nodes by id; '' for a node without a name."""
    with session.open_reader(config) as daemon:
        return {node["id"]: node["name"] for node in daemon.status()["nodes"]}


def _run_programs(args: argparse.Namespace) -> int:
    found = sorted(
        path.name for path in Path(kinds.AGENTS).glob("fence_*") if not is_powerless(agent_facts.resolve_program(str(path)))
    )
    print_lines(found or [f"{kinds.AGENTS} has no fence agents: {modules.install_command('fence-agents')}"])
    return 0


def _run_options(args: argparse.Namespace) -> int:
    agent = _agent_from_table({"nodes": [1], "program": args.program})
    if not (parameters := agent_vetting.fetch_metadata(agent).parameters):
        raise RequestRefused("refused", f"{agent.program} has no metadata, so its options are neither listed nor checked")
    rows = [(each.names[0], each.kind, "required" if each.required else each.default or "-", each.text) for each in parameters]
    print_lines(render.table([("option", "value", "default", "meaning"), *rows]))
    return 0


def _parse_agent_options(words: list[str]) -> dict[str, Any]:
    options: dict[str, Any] = {}
    for position, (name, equals, given) in enumerate((word.partition("=") for word in words), 1):
        if not equals or not kinds.OPTION_FORM.fullmatch(name):
            raise RequestRefused("bad-request", f"option {position} of the agent: expected NAME=VALUE")
        if name in options:
            raise RequestRefused("bad-request", f"the option {name} is given twice")
        read = changing.read_indirect_value(name, given)
        if read is None and redaction.is_secret_option(name, given):
            raise changing.exposed_secret_error(name)
        options[name] = read or {"true": True, "false": False}.get(given, given)
    return options


def _run_list(args: argparse.Namespace) -> int:
    """List the agents of this node's own file, which have no number, and then the shared agents."""
    session.warn_of_panic_if_running(args.config)
    shared_text = changing.read_version(args.config).text
    shared = schema.read_shared_alone(shared_text.encode(), "").build_array_of_tables(redaction.AGENTS)
    settings = session.load_settings(args.config)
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
            options=redaction.mask_agent_options(dict(agent.options)),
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
        print_lines(render.table([head, *(_agent_row(each, names) for each in rows)]))
    return 0


def _agent_row(agent: ListedAgent, names: dict[str, str]) -> tuple[str, ...]:
    nodes = ",".join(names.get(node) or node for node in agent["nodes"])
    options = " ".join(f"{name}={value}" for name, value in agent["options"].items())
    calls = (agent["program"], f"{agent['timeout_s']:g} s", agent["then"], agent["group"] or "-")
    return (str(agent["number"] or "own file"), nodes, *calls, options or "-")


def _run_remove(args: argparse.Namespace) -> int:
    listed = redaction.fence_agents_in(changing.read_version(args.config).tables)
    if not 1 <= args.number <= len(listed):
        own = f"an agent without a number is in {changing.own_settings_path(args.config)}"
        raise RequestRefused("bad-request", f"`corolistener fence agent list` has no agent {args.number}; {own}")
    agent = listed[args.number - 1]  # a concurrent change may renumber the agents

    def with_agent_removed(base: Version) -> str:
        return editing.with_agents(base.text, [each for each in redaction.fence_agents_in(base.tables) if each != agent])

    changing.apply_edit(args.config, with_agent_removed, [redaction.AGENTS])
    print(f"removed {redaction.format_agent_line(agent)}")
    if args.number < len(listed):
        complain(f"another agent has the number {args.number} now: see `corolistener fence agent list` before the next removal")
    return 0
