"""The dry run of a drain as one row for each VM. The Drain dialog in Cockpit shows it (cockpit/commands.js)."""

from collections.abc import Iterator, Sequence

from corolistener.answers.status import Status
from corolistener.answers.vms import Forecast, Vm
from corolistener.cli.common import dry_runs
from corolistener.cli.common.outputs import DrainRow, DrainTable
from corolistener.text import render, vm_text


def build_table(planned: Forecast, vms: Sequence[Vm], status: Status, names: dict[int, str]) -> DrainTable:
    """Return the table of a node. `vms` are the managed VMs that have their place on it."""
    leaving = {vm["name"]: vm_text.node_name(names, vm["to"]) for vm in vms if vm["to"] is not None}
    rows = [*_staying_rows(planned, bool(status["panic"])), *_placed_rows(planned, vms, status, names)]
    rows = [row for row in rows if not (row["managed"] and row["name"] in leaving)]
    rows += [_moving_row(name, target, "is already moving") for name, target in leaving.items()]
    rows.sort(key=lambda row: row["target"] is not None)
    return {"vms": rows, "notes": list(_notes(planned, names))}


def _moving_row(name: str, target: str, why: str) -> DrainRow:
    return DrainRow(name=name, managed=True, target=target, tried=True, why=why)


def _staying_row(name: str, why: str, managed: bool = True, tried: bool = False) -> DrainRow:
    return DrainRow(name=name, managed=managed, target=None, tried=tried, why=why)


def _staying_rows(planned: Forecast, halted: bool) -> Iterator[DrainRow]:
    for node in planned["unprotected_by_node"]:
        for vm in node["vms"]:
            yield _staying_row(vm["name"], vm_text.describe_unprotected_vm(vm), managed=False)
    for owed in planned["owed"]:
        tried = not halted and dry_runs.is_tried_despite(owed["refusals"])
        yield _staying_row(owed["vm"], vm_text.describe_refusals(owed["refusals"]), tried=tried)
    for frozen in planned["frozen"]:
        yield _staying_row(frozen["vm"], f"in conflict: it {frozen['why']}")


def _placed_rows(planned: Forecast, vms: Sequence[Vm], status: Status, names: dict[int, str]) -> Iterator[DrainRow]:
    storage_problems = {vm["name"]: vm["storage_problem"] for vm in vms}
    for placement in planned["placements"]:
        name = placement["vm"]
        if status["panic"]:
            verb = "arm" if render.is_disarmed(status) else "recover"
            yield _staying_row(name, f"no VM moves before `corolistener {verb}`")
            continue
        costs = [line.removeprefix(f"{name}: ") for line in vm_text.placement_loss_lines(placement, names)]
        if problem := storage_problems.get(name):
            costs.append(f"may be switched off and booted instead of migrated: {problem}")
        yield _moving_row(name, vm_text.node_name(names, placement["to"]), "; ".join(costs))


def _notes(planned: Forecast, names: dict[int, str]) -> Iterator[str]:
    for node in planned["unprotected_by_node"]:
        if rest := node["count"] - len(node["vms"]):
            yield f"not listed, and not protected: {vm_text.format_count(rest)} that would stay"
    yield from vm_text.unknown_vm_lines(planned["unprotected_by_node"], names)
    yield from vm_text.mirror_forecast_lines(planned)
    for network in planned["local_networks"]:
        yield vm_text.local_network_warning(network, names)
