"""How many nodes can be lost, for `plan --any`, `status` and `check`. The search runs here, on the daemon's snapshot."""

from collections.abc import Iterator

from corolistener.answers.losses import AnyLosses, Stage, Tolerance
from corolistener.answers.vms import Layout
from corolistener.core.placement import losses, obstacles
from corolistener.core.placement.obstacles import format_loss_of
from corolistener.text import render, vm_text
from corolistener.wire.control.layout import decode_layout

WORK = 500_000
"""The limit of a search (core/placement/losses)."""


def compute_summary(answer: Layout) -> Tolerance:
    """Return the largest number of nodes that can be lost, and the load."""
    layout = decode_layout(answer)
    pinned = layout.pinned_vms()
    survived = losses.count_survivable_losses(layout, pinned, answer["bearable"], WORK)
    short = {} if survived else losses.shortfalls_by_node(layout, pinned)
    summary: Tolerance = {
        "any": survived,
        "tolerate": answer["tolerate"],
        "load_percent": layout.load_without_biggest_percent(pinned),
        "pinned": sorted(pinned),
        "covered": sum(vm.name not in pinned for vm, _ in layout.vms),
        "blocked": [] if answer["bearable"] else [{"lose": answer["lose"], "gaps": answer["gaps"]}],
        "short": [{"node": node, "vms": short[node]} for node in sorted(short, key=lambda node: (-short[node], node))],
    }
    if survived < max(1, answer["tolerate"]):
        summary["one_more"] = _classify_refusal(evaluate_losses(answer, survived + 1))
    return summary


def _classify_refusal(found: AnyLosses) -> str:
    """Return how definite it is that the VMs do not survive these losses. `plan` and `status` both ask this."""
    gaps = [each["why"] for each in found["gaps"]]
    if found["fits"] and gaps == ["not-known-yet"]:
        return "not-known-yet"
    if gaps or found["owed"] or found["waiting"]:
        return "no"
    return "not-proven"


def evaluate_losses(answer: Layout, count: int) -> AnyLosses:
    """Return whether any `count` nodes can be lost."""
    layout = decode_layout(answer)
    borne = count <= answer["bearable"]
    pinned = layout.pinned_vms()
    homes = {vm.name: node for vm, node in layout.vms}
    found = losses.search_worst_case(layout, pinned, count, WORK)
    worst = found.worst or losses.LossCase((), (), 0)
    return {
        "any": count,
        "possible": borne and found.fits,
        "exhaustive": found.exhaustive and (borne or bool(answer["gaps"])),
        "fits": found.fits,
        "lose": [] if borne else answer["lose"],
        "gaps": [] if borne else answer["gaps"],
        "worst": [{"lose": sorted(lost), "proven": sorted(proven)} for lost, proven in worst.stages],
        "owed": [
            {"vm": each.vm.name, "from": homes[each.vm.name], "refusals": obstacles.refusals_as_answers(each.refusals)}
            for each in worst.owed
        ],
        "free_mib": worst.free_kib // 1024,
        "waiting": list(layout.vms_already_down(pinned)),
        "pinned": [
            {"vm": name, "from": homes[name], "refusals": obstacles.refusals_as_answers(why)}
            for name, why in sorted(pinned.items())
        ],
        "local_networks": answer["local_networks"],
        "unprotected_by_node": answer["unprotected_by_node"],
    }


def report_lines(found: AnyLosses, names: dict[int, str]) -> Iterator[str]:
    """Yield the output of `plan --any`. The verdict is the last line."""
    if found["pinned"]:
        yield "not protected, and only counted as load:"
        rows = [
            (
                each["vm"],
                vm_text.node_name(names, each["from"]),
                vm_text.describe_refusals(why) if (why := each["refusals"]) else "in conflict",
            )
            for each in found["pinned"]
        ]
        yield from (*render.table([("vm", "on", "why"), *rows]), "")
    if found["worst"]:
        left = "these VMs would not be placed:" if found["owed"] else f"{vm_text.format_mib(found['free_mib'])} would stay free"
        yield f"worst case{'' if found['exhaustive'] else ' tried'}: {_describe_stages(found['worst'], names)}; {left}"
    if found["owed"]:
        rows = [
            (each["vm"], vm_text.node_name(names, each["from"]), vm_text.describe_refusals(each["refusals"]))
            for each in found["owed"]
        ]
        yield from (*render.table([("vm", "from", "why"), *rows]), "")
    yield from (
        f"if {_join_node_names(found['lose'], names)} were lost, {vm_text.describe_gap(each, names)}" for each in found["gaps"]
    )
    if found["waiting"]:
        yield f"still on a node that is lost already: {vm_text.join_words(found['waiting'], vm_text.NAMED_MOST)}"
    yield from (vm_text.local_network_warning(each, names) for each in found["local_networks"])
    yield "; ".join([_verdict_line(found), *vm_text.unprotected_lines(found["unprotected_by_node"], names)])


def _verdict_line(found: AnyLosses) -> str:
    loss = format_loss_of(found["any"])
    if found["possible"]:
        how = "the search was exhaustive" if found["exhaustive"] else "not exhaustive, but proven by the free reserve"
        protected = "protected " if found["pinned"] or found["unprotected_by_node"] else ""
        return f"yes: the {protected}VMs survive {loss} ({how})"
    refusal = _classify_refusal(found)
    if refusal == "not-known-yet":
        return f"not known yet: the cluster may not survive {loss} (a node has not yet examined what the VMs need)"
    if refusal == "no":
        extent = "exhaustive" if found["exhaustive"] else "not exhaustive"
        return f"no: the cluster does not survive {loss} (the search was {extent})"
    return f"not proven: the cluster may not survive {loss} (no bad case was found, but the search was not exhaustive)"


def _describe_stages(stages: list[Stage], names: dict[int, str]) -> str:
    told = []
    for stage in stages:
        lost = stage["lose"]
        proven = stage["proven"]
        parts = [f"{_join_node_names(lost, names)} {'are' if len(lost) > 1 else 'is'} lost"] if lost else []
        if proven != lost:
            parts.append(f"the VMs of {_join_node_names(proven, names)} are placed")
        told.append(", ".join(parts))
    return ", then ".join(told)


def _join_node_names(nodes: list[int], names: dict[int, str]) -> str:
    return vm_text.join_words([vm_text.node_name(names, node) for node in nodes])
