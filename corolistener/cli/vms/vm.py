"""List VMs and their problems; start, stop and move VMs; change the policy of a VM."""

import argparse
import json
import re
import time
from typing import Any

from corolistener.answers.vms import AllVms, Vm
from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import (
    Parser,
    complain,
    forbid_combination,
    parse_list_argument,
    parse_node_list,
    parse_seconds,
    whole_number,
)
from corolistener.cli.common.printing import print_lines
from corolistener.cli.vms import progress
from corolistener.client import Client
from corolistener.core.model.preference_limits import BOOT_WAIT_MOST_S, SCORE_MOST
from corolistener.core.protocol import commands, unmanaged
from corolistener.errors import RequestRefused
from corolistener.settings.words import NONE, means_no_value
from corolistener.text import render, unprotected_text, vm_table, vm_text

ACTIONS = ("list", "show", "uri", "start", "stop", "restart", "migrate", "relocate", "set", "forget", "dismiss")
GROUP = re.compile(r"[A-Za-z0-9_.:-]{1,64}")
RANK_MOST = 10**9 - 1
POLICY_KEYS = ("priority", "order", "boot-wait", "together", "apart", "nodes", "prefer", "failback", "manage")
REREAD_S = 2.0
"""How long `vm set --manage yes` waits for the node to read the changed VM."""
SHUTDOWN_TIMEOUT_HELP = (
    "wait this long, and give the guest as long if that is more than vms.shutdown_timeout_s: seconds, or a duration such as "
    f"20min (default: the guest's time and {waiting.LIMIT_S:g} s)"
)
RESULT_S = 30.0
"""A --timeout that is the guest's time lasts this much longer, so that the command ends with the result."""
SCORE = 100
"""The score of a preferred node that is given without one."""


def add_arguments(parser: Parser) -> None:
    """Add the subcommands of `vm`."""
    verbs = parser.add_subparsers(dest="action", metavar="|".join(ACTIONS), required=True)
    listed = verbs.add_parser("list", help="list every VM of every host, and whether it is protected")
    shape = listed.add_mutually_exclusive_group()
    shape.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    shape.add_argument(
        "--names", action="store_true", help="print only names: of the managed VMs, and of this host's excluded or local ones"
    )
    listed.add_argument("--node", metavar="NODE", help="list only VMs that are on this node or moving to it")
    show = _add_vm_subcommand(verbs, "show", "show all details of a VM")
    show.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    _add_vm_subcommand(verbs, "uri", "print a libvirt URI for the VM's current host")
    start = _add_vm_subcommand(verbs, "start", "start a VM and keep it running")
    start.add_argument("--on", metavar="NODE", help="start the VM on this node (default: its previous node)")
    start.add_argument("--force", action="store_true", help="start the VM even from older disks, or without its saved memory")
    start.add_argument("--blank-state", action="store_true", help="like --force, and give up its UEFI variables and TPM state")
    waiting.add_overcommit_option(start)
    waiting.add_wait_options(start)
    stop = _add_vm_subcommand(verbs, "stop", "shut down a VM, and keep it stopped")
    force = _add_shutdown_options(stop)
    cancel = stop.add_argument("--cancel", action="store_true", help="call a stop off, so that the guest is not asked again")
    forbid_combination(stop, cancel, force)
    restart = _add_vm_subcommand(verbs, "restart", "shut down a VM like stop, and start it again on its node")
    _add_shutdown_options(restart)
    waiting.add_overcommit_option(restart)
    for action, text in (("migrate", "live-migrate a VM to another node"), ("relocate", "shut down a VM and")):
        move = _add_vm_subcommand(verbs, action, text if action == "migrate" else f"{text} start it on another node")
        to = move.add_argument("--to", metavar="NODE", help="target node (default: a preferred one, or the most free memory)")
        overcommit = waiting.add_overcommit_option(move)
        if action == "migrate":
            cancel = move.add_argument(
                "--cancel", action="store_true", help="abort the VM's migration; the VM stays on its node"
            )
            forbid_combination(move, cancel, to, overcommit)
            waiting.add_wait_options(move)
        else:
            _add_shutdown_options(move)
    _add_policy_options(verbs.add_parser("set", help="change the policy of VMs"))
    _add_vm_subcommand(verbs, "forget", "remove a VM from the cluster's records, so that its name can be reused")
    _add_vm_subcommand(verbs, "dismiss", "accept that a VM which is not protected stays down")


def _add_vm_subcommand(verbs: Any, action: str, text: str) -> argparse.ArgumentParser:
    parser: argparse.ArgumentParser = verbs.add_parser(action, help=text)
    parser.add_argument("name", metavar="NAME")
    return parser


def _add_shutdown_options(parser: argparse.ArgumentParser) -> argparse.Action:
    """Add the options of a command that shuts a guest down. Return that of --force."""
    force = parser.add_argument("--force", action="store_true", help="stop the VM at once, without a guest shutdown")
    waiting.add_wait_options(parser, timeout_help=SHUTDOWN_TIMEOUT_HELP)
    return force


def _add_policy_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("names", metavar="NAME", nargs="+")
    parser.add_argument("--priority", type=_parse_rank, metavar="N", help="VMs with a higher priority are placed first")
    parser.add_argument("--order", type=_parse_rank, metavar="N", help="VMs with a lower order are started first")
    parser.add_argument(
        "--boot-wait",
        type=_parse_boot_wait,
        metavar="S|none",
        help=f"VMs with a higher order wait until this VM's guest agent connects, for at most S (1 to {BOOT_WAIT_MOST_S} s)",
    )
    parser.add_argument(
        "--together", type=_parse_groups, metavar="GROUP,...|none", help="groups whose VMs must run on the same node"
    )
    parser.add_argument(
        "--apart", type=_parse_groups, metavar="GROUP,...|none", help="groups whose VMs must run on different nodes"
    )
    parser.add_argument(
        "--nodes", type=_parse_allowed_nodes, metavar="NODE,...|none", help="nodes on which the VM may run; none allows all"
    )
    parser.add_argument(
        "--prefer",
        type=_parse_node_scores,
        metavar="NODE=SCORE,...|none",
        help=f"nodes that are tried first, the highest score (1 to {SCORE_MOST}) first",
    )
    parser.add_argument("--failback", choices=("yes", "no"), help="whether the running VM migrates to a better node")
    parser.add_argument("--manage", choices=("yes", "no"), help="whether the cluster manages the VM")


def _parse_rank(text: str) -> int:
    return 0 if text.lower() == NONE else whole_number(-RANK_MOST, RANK_MOST)(text)


def _parse_boot_wait(text: str) -> int:
    """Parse seconds, or a duration such as 2min. Return 0 for `none`."""
    if text.lower() == NONE:
        return 0
    seconds = parse_seconds(text)
    if not 0 <= seconds <= BOOT_WAIT_MOST_S or not seconds.is_integer():
        raise argparse.ArgumentTypeError(f"expected whole seconds from 1 to {BOOT_WAIT_MOST_S}, or none, found {text!r}")
    return int(seconds)


def _parse_allowed_nodes(text: str) -> list[str]:
    """Parse a list of nodes. Return an empty list for `none` and for `any`."""
    nodes = [] if means_no_value(text) else parse_node_list(text)
    if "any" in nodes and len(nodes) > 1:
        raise argparse.ArgumentTypeError(f"expected either a list of nodes or 'any', found {text!r}")
    return [] if nodes == ["any"] else nodes


def _parse_node_scores(text: str) -> list[tuple[str, int]]:
    """Parse a list of nodes, each with an optional score. Return an empty list for `none`."""
    found = []
    for each in parse_list_argument(text, lambda word: word == word.strip("=") and word.lower() != "node"):
        node, given, score = (word.strip() for word in each.partition("="))
        if not node or (given and score not in map(str, range(1, SCORE_MOST + 1))):
            raise argparse.ArgumentTypeError(f"expected NODE or NODE=SCORE with a score from 1 to {SCORE_MOST}, found {each!r}")
        found.append((node, int(score or SCORE)))
    return found


def _parse_groups(text: str) -> list[str]:
    groups = parse_list_argument(text)
    if strange := next((each for each in groups if not GROUP.fullmatch(each)), None):
        raise argparse.ArgumentTypeError(f"a group name may contain only letters, digits and .:_- , found {strange!r}")
    return groups


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return its exit status."""
    actions = {
        "list": _run_list,
        "show": _run_show,
        "uri": _run_uri,
        "start": _run_start,
        "stop": _run_stop,
        "restart": _run_restart,
        "migrate": _run_move,
        "relocate": _run_move,
        "set": _run_set,
        "forget": _run_forget,
        "dismiss": _run_dismiss,
    }
    return actions[args.action](args)


def _run_list(args: argparse.Namespace) -> int:
    which = {"node": session.resolve_node(args.config, args.node)} if args.node is not None else {}
    with session.open_reader(args.config) as daemon:
        status = daemon.status()
        session.warn_of_state(status, args.json or args.names)
        answer = session.fetch_vms(daemon, **which)
        others = unprotected_text.fetch_rows(daemon.request)
    listed = AllVms(
        vms=answer["vms"],
        nodes=answer["nodes"],
        unmanaged=answer["unmanaged"],
        unprotected_by_node=answer["unprotected_by_node"],
        others=others,
    )
    if which:
        _keep_only_node(listed, which["node"])
    if args.json:
        print(json.dumps(listed, indent=2))
    elif args.names:
        print("".join(f"{each['name']}\n" for each in listed["vms"] + listed["unmanaged"]), end="")
    else:
        print_lines(vm_table.table_lines(listed))
        for line in unprotected_text.missing_vm_lines(listed["others"], vm_text.node_names(answer["nodes"])):
            complain(line)
    return 0


def _keep_only_node(listed: AllVms, node: int) -> None:
    others = listed["others"]
    listed["unmanaged"] = []
    listed["unprotected_by_node"] = [each for each in listed["unprotected_by_node"] if each["node"] == node]
    listed["others"] = {
        "vms": [row for row in others["vms"] if row["node"] == node],
        "omitted": others["omitted"],
        "unlisted": [each for each in others["unlisted"] if each == node],
        "outdated": [each for each in others["outdated"] if each == node],
    }


def _run_show(args: argparse.Namespace) -> int:
    session.warn_of_panic_if_running(args.config)
    found, names = _fetch_vm_and_names(args)
    if args.json:
        print(json.dumps(found, indent=2))
    else:
        from corolistener.cli.common import stale_snapshots  # it imports the schema of the settings

        with session.open_reader(args.config) as daemon:
            status = daemon.status()
        waits = [("waits", line) for line in render.wait_lines(status)]
        stale = [("snapshot", line) for line in stale_snapshots.describe_for_vm(args.config, status, args.name, found["node"])]
        print_lines(vm_text.format_labelled_lines([*vm_text.labelled_facts(found, names), *stale, *waits]))
    return 0


def _run_uri(args: argparse.Namespace) -> int:
    from corolistener.cli.vms import uri

    print(uri.find_for_vm(args.config, args.name))
    return 0


def _fetch_vm_and_names(args: argparse.Namespace) -> tuple[Vm, dict[int, str]]:
    """Return the VM named on the command line, and the names of the nodes. Raises RequestRefused."""
    found = session.require_vm(args.config, args.name, args.action)
    return found, session.fetch_node_names(args.config)


def _request_and_wait(args: argparse.Namespace, verb: str, operation: waiting.Operation, **wanted: Any) -> int:
    """Send a request about the VM, and wait for its result. Return the exit status. Raises RequestRefused."""
    hint = f"`{commands.vm_command('show', args.name)}` shows details"
    return waiting.request_and_wait(args, verb, {"vm": args.name, **wanted}, operation, hint)


def _fetch_shutdown_timeout_s(args: argparse.Namespace) -> int:
    with session.open_reader(args.config) as daemon:
        return session.fetch_vms(daemon, names=[args.name]).get("shutdown_timeout_s", 0)


def _shut_down_and_wait(args: argparse.Namespace, verb: str, operation: waiting.Operation, **wanted: Any) -> int:
    """Like `_request_and_wait`, for a request that shuts the guest down. The wait covers the guest's time."""
    if args.force:
        return _request_and_wait(args, verb, operation, force=True, **wanted)
    guest_s = _fetch_shutdown_timeout_s(args)
    if not args.has_timeout:
        args.timeout += guest_s
    elif args.timeout >= guest_s:
        wanted["shutdown_ms"] = round(args.timeout * 1000)
        args.timeout = min(args.timeout + RESULT_S, waiting.TIMEOUT_MOST_S)
    return _request_and_wait(args, verb, operation, **wanted)


def _run_start(args: argparse.Namespace) -> int:
    found = session.require_vm(args.config, args.name, args.action)
    with session.open_reader(args.config) as daemon:
        nodes = daemon.status()["nodes"]
    names = vm_text.node_names(nodes)
    members = {each["id"] for each in nodes if each["member"]}
    absent = {*names, found["node"]} - members  # the VM's node may have been removed from the nodelist
    if found["ending"] and not args.has_timeout:  # the start waits for a guest that may be shutting down
        args.timeout += _fetch_shutdown_timeout_s(args)
    starting = progress.Starting(found, names, absent)
    node = {"node": session.resolve_node(args.config, args.on)} if args.on is not None else {}
    overruled = {key: True for key in ("force", "blank_state") if getattr(args, key)}
    return _request_and_wait(args, "vm-start", starting, overcommit=args.overcommit, **node, **overruled)


def _run_stop(args: argparse.Namespace) -> int:
    if args.cancel:
        return _request_and_wait(args, "vm-stop-cancel", progress.CancellingStop(*_fetch_vm_and_names(args)))
    return _shut_down_and_wait(args, "vm-stop", progress.Stopping(*_fetch_vm_and_names(args)))


def _run_restart(args: argparse.Namespace) -> int:
    return _shut_down_and_wait(args, "vm-restart", progress.Restarting(*_fetch_vm_and_names(args)), overcommit=args.overcommit)


def _run_move(args: argparse.Namespace) -> int:
    if args.action == "migrate" and args.cancel:
        return _request_and_wait(args, "vm-cancel", progress.Cancelling(*_fetch_vm_and_names(args)))
    moving = progress.Moving(*_fetch_vm_and_names(args))
    to = {"to": session.resolve_node(args.config, args.to)} if args.to is not None else {}
    if args.action == "relocate":
        return _shut_down_and_wait(args, "vm-move", moving, live=False, overcommit=args.overcommit, **to)
    return _request_and_wait(args, "vm-move", moving, live=True, overcommit=args.overcommit, **to)


def _run_set(args: argparse.Namespace) -> int:
    """Change the VMs one after another. An unknown name or a contradiction is found before the first change."""
    names = list(dict.fromkeys(args.names))
    wanted = _policy_arguments(args, vm_text.join_words(names) + (" is" if len(names) == 1 else " are"))
    if wanted.get("managed") is not True:
        for name in names:
            session.require_vm(args.config, name)
    with session.open_reader(args.config) as daemon:
        unchanged = {vm["name"] for vm in session.fetch_vms(daemon, names=names)["vms"] if _has_policy(vm, wanted)}
    for at, name in enumerate(names):
        try:
            session.request(args.config, "vm-set", {"vm": name, **wanted, **({"also": names} if len(names) > 1 else {})})
        except RequestRefused as refused:
            rest = f"; not changed: {vm_text.join_words(names[at:])}" if len(names) > 1 else ""
            raise RequestRefused(refused.code, refused.why + rest) from None
        if wanted.get("managed") and unmanaged.is_bound_to_its_node(why := _reread_why_unmanaged(args.config, name)):
            advice = unmanaged.advice_for_unmanaged_vm(name, why)
            print(f"{name} is still not protected, because {unmanaged.describe_reason(why)}; {advice}", flush=True)
        else:
            print(f"{name} has these settings already" if name in unchanged else f"{name} is changed", flush=True)
    preferred = [node for node, _ in args.prefer or ()]
    session.print_node_names(args.config, [*(args.nodes or ()), *preferred])
    return 0


def _has_policy(vm: Vm, wanted: dict[str, Any]) -> bool:
    """Return whether a managed VM has all values of these arguments of `vm-set`. The order within a list does not count."""
    present: dict[str, Any] = {**vm, "managed": True, "nodes": vm["nodes"] or []}
    for key, value in wanted.items():
        if isinstance(value, list):
            if any(each not in value for each in present[key]) or any(each not in present[key] for each in value):
                return False
        elif value != present[key]:
            return False
    return True


def _reread_why_unmanaged(config: str | None, name: str) -> str:
    """Return why the VM is unmanaged after `--manage yes`, or ''. Its node reads it anew, and may find another obstacle."""
    ends = time.monotonic() + REREAD_S
    with session.open_reader(config) as daemon:
        while (why := _why_unmanaged(daemon, name)) == unmanaged.LET_GO and time.monotonic() < ends:
            time.sleep(waiting.POLL_S)
    return why


def _why_unmanaged(daemon: Client, name: str) -> str:
    if (vm := session.find_vm(daemon, name)) is not None:
        return vm["unmanaged"]
    return next((each["why"] for each in session.fetch_vm_summary(daemon)["unmanaged"] if each["name"] == name), "")


def _policy_arguments(args: argparse.Namespace, subject: str) -> dict[str, Any]:
    """Return the arguments of `vm-set`. Raises RequestRefused."""
    given = {key: getattr(args, key.replace("-", "_")) for key in POLICY_KEYS}
    wanted = {key: value for key, value in given.items() if value is not None}
    if not wanted:
        raise RequestRefused("bad-request", f"nothing to change: give --{', --'.join(POLICY_KEYS[:-1])} or --{POLICY_KEYS[-1]}")
    if "manage" in wanted:
        wanted["managed"] = wanted.pop("manage") == "yes"
        if not wanted["managed"] and len(wanted) > 1:
            raise RequestRefused("bad-request", f"{subject} unchanged: --manage no cannot be combined with other options")
    if wanted.get("nodes"):
        wanted["nodes"] = session.resolve_nodes(args.config, args.nodes)
    if "prefer" in wanted:
        wanted["prefer"] = [{"node": session.resolve_node(args.config, node), "score": score} for node, score in args.prefer]
    if "boot-wait" in wanted:
        wanted["boot_wait_s"] = wanted.pop("boot-wait")
    if "failback" in wanted:
        wanted["failback"] = args.failback == "yes"
    return wanted


def _run_forget(args: argparse.Namespace) -> int:
    session.request(args.config, "vm-forget", {"vm": args.name})
    print(f"{args.name} is forgotten: the cluster does not start it any more, and its name is free")
    return 0


def _run_dismiss(args: argparse.Namespace) -> int:
    session.request(args.config, "vm-dismiss", {"vm": args.name})
    print(f"{args.name} is no problem any more; it stays in `corolistener vm list`")
    return 0
