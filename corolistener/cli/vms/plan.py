"""Show where VMs would restart if nodes failed now, or whether any N nodes may fail. Changes nothing."""

import argparse
import json
import time
from collections.abc import Callable
from typing import TypeVar

from corolistener.answers.vms import Forecast, Layout
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, parse_node_list, whole_number
from corolistener.cli.common.printing import print_lines
from corolistener.text import failover_time, unprotected_text, vm_text

ANY_MOST = 64
AGAIN_S = 0.25
AGAIN_MOST = 20
Answer = TypeVar("Answer", Layout, Forecast)


def add_arguments(parser: Parser) -> None:
    """Add the arguments --lose and --any."""
    which = parser.add_mutually_exclusive_group(required=True)
    which.add_argument("--lose", metavar="NODE,...", type=parse_node_list, help="ids or names of nodes")
    which.add_argument(
        "--any", metavar="N", type=whole_number(1, ANY_MOST), help="check every loss of up to N nodes, and name the worst case"
    )
    parser.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Print the plan. Return 0 if all VMs would fail over, else 1."""
    return _plan_named_losses(args) if args.any is None else _plan_any_losses(args)


def _retry_until_known(ask: Callable[[], Answer]) -> Answer:
    """Return the daemon's answer. Wait a few seconds for nodes that are still examining what a new VM needs."""
    for _ in range(AGAIN_MOST):
        answer = ask()
        if all(each["why"] != "not-known-yet" for each in answer["gaps"]):
            break
        time.sleep(AGAIN_S)
    return answer


def _plan_any_losses(args: argparse.Namespace) -> int:
    from corolistener.text import tolerance

    with session.open_reader(args.config) as daemon:
        session.warn_of_panic(status := daemon.status())
        session.warn_of_faulty_nodes(daemon)
        answer: Layout = _retry_until_known(lambda: daemon.request("layout", {}))
    found = tolerance.evaluate_losses(answer, args.any)
    print(
        json.dumps(found, indent=2)
        if args.json
        else "\n".join(tolerance.report_lines(found, vm_text.node_names(status["nodes"])))
    )
    return 0 if found["possible"] else 1


def _plan_named_losses(args: argparse.Namespace) -> int:
    lost = session.resolve_nodes(args.config, args.lose, lost=True)
    names = session.fetch_node_names(args.config)
    with session.open_reader(args.config) as daemon:
        session.warn_of_panic(daemon.status())
        session.warn_of_faulty_nodes(daemon)
        planned = _retry_until_known(lambda: session.fetch_plan(daemon, lose=lost))
        others = unprotected_text.fetch_rows(daemon.request)
    if args.json:
        print(json.dumps(planned, indent=2))
    else:
        which = " and ".join(vm_text.node_name(names, node) for node in lost)
        stopped = unprotected_text.stopped_vm_lines(others, lost, names)
        print_lines([*stopped, *vm_text.forecast_lines(planned, names, f"if {which} were lost")])
        if planned["placements"] and (times := planned.get("endurance")):
            when = failover_time.describe_restart_time(times)
            print(f"the VMs of a dead node fail over {when}")
    return 1 if planned["owed"] or planned["frozen"] or planned["gaps"] or not planned["quorate"] else 0
