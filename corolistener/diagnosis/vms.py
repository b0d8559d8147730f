"""Rules about VMs, and about what the loss of a node would cost."""

from collections import defaultdict
from collections.abc import Iterator

from corolistener.answers.diagnosis import Answers
from corolistener.answers.vms import Gap, Loss, Notable, UnprotectedRow, Vm
from corolistener.core.placement.obstacles import format_loss_of
from corolistener.core.protocol import commands, unmanaged
from corolistener.diagnosis import mirrors
from corolistener.diagnosis.rule import ERROR, NOTE, RULES, WARNING, Fault, Names, rule
from corolistener.history.overview import is_waiting_to_run
from corolistener.text import hold_text, render, unprotected_text, vm_text

NOT_PROTECTED = "not protected"
LIST = "see `corolistener vm list`"
LEFT_BEHIND_MOST = 5
NODES_MOST = 3
"""The number of nodes for which a lack of room is shown."""
CODES = {
    **dict.fromkeys(render.NOT_STARTED, "vms-down"),
    "soon": "vms-starting",
    "starting": "vms-starting",
    "suspended": "vms-suspended",
    "unplaced": "vms-suspended",
    "held": "node-held",
    "in-doubt": "vms-in-doubt",
    "troubled": "vms-troubled",
    "left": "vms-left",
    "unkept": "vms-unprotected",
    "bound": "vms-unprotected",
    "local": "vms-unprotected",
}
"""The problem of each `Notable.kind`."""


def _problem_code(kind: str, vms: list[Vm]) -> str:
    """Return the code of the problem that VMs of this kind have, or ''."""
    if kind == "starting" and any(vm["troubles"] or vm["advice"] or vm["storage_problem"] for vm in vms):
        return "vms-held-up"
    if kind == "suspended" and vms and all(map(vm_text.is_switching_over, vms)):
        return ""
    return CODES.get(kind, "")


def level_of_vm(vm: Vm) -> str:
    """Return the level of the problem that includes this VM, or ''."""
    if vm.get("writes_frozen"):
        return RULES["mirror-frozen"].level
    kind = vm["kind"] or vm["why"]
    if not kind and is_waiting_to_run(vm) and vm["pause"] != "busy":
        kind = vm["state"]
    if code := _problem_code(kind, [vm]):
        return RULES[code].level
    if vm["storage_problem"]:
        return RULES["storage-failed"].level
    if vm["on"] and "mirror_problem" in vm:
        return RULES["mirror-behind"].level
    return RULES["vms-misplaced"].level if vm["breaches"] else ""


def _groups_with_problem(answers: Answers, code: str) -> list[Notable]:
    """Return the groups of VMs that have this problem."""
    if "vms" not in answers:
        return []
    return [each for each in answers["vms"]["notable"] if _problem_code(each["kind"], each["vms"]) == code]


def names_with_problem(answers: Answers, code: str) -> frozenset[str] | None:
    """Return the VMs that have this problem; None if the answers do not name them all."""
    groups = _groups_with_problem(answers, code)
    if not groups or any(each["count"] > len(each["vms"]) for each in groups):
        return None
    return frozenset(vm["name"] for each in groups for vm in each["vms"])


def _group_fault(group: Notable, names: Names, state: str, otherwise: str = "") -> Fault:
    """Describe a group by the VMs that it names. `otherwise`: the reason of a VM that has none of its own."""
    vms = group["vms"]
    count = group["count"]
    reasons = {vm["name"]: "; ".join(vm_text.describe_problems(vm, names.by_id)) or otherwise for vm in vms}
    if len(set(reasons.values())) > 1:
        why = "; ".join(f"{name}: {reason}" for name, reason in reasons.items() if reason)
    else:
        why = next(iter(reasons.values()), render.OWED.get(group["kind"], ""))
    if vms and count == 1:
        subject = vms[0]["name"]
        text = f"{subject} on {names(vms[0]['node'])} is {state}"
        remedy = f"see `{commands.vm_command('show', subject)}`"
    else:
        subject = vm_text.format_count(count)
        some = ", ".join(reasons) + (", ..." if count > len(vms) else "")
        text = f"{subject} {'is' if count == 1 else 'are'} {state}" + (f" ({some})" if vms else "")
        remedy = LIST
    if group["kind"] == "mirror":
        remedy = f"see {mirrors.LIST}"
    if state == NOT_PROTECTED:
        why = why.replace(f"{NOT_PROTECTED}, because ", "")
    if why:
        text += f": {why}"
    hosts = tuple(vm.get("lock_holder") or vm["node"] for vm in vms)
    return Fault(text, remedy, subject=subject, kind=_fault_kind(group), hosts=hosts)


def _fault_kind(group: Notable) -> str:
    """Return the kind of a group. That of suspended or starting VMs is their reason, if they have one in common."""
    if group["kind"] == "starting" and all(vm.get("lock_holder") for vm in group["vms"]):
        return "lock"
    if group["kind"] == "suspended" and not any(vm["pause"] for vm in group["vms"]):
        return "no-lease"
    if group["kind"] == "suspended" and all(vm["storage_problem"] for vm in group["vms"]):
        return "storage"
    return group["kind"]


@rule(
    "vms-down",
    ERROR,
    meaning="VMs should run, and no node starts them.",
    remedy="See [VMs](docs/guide/troubleshooting.md#a-vm-does-not-start). "
    "If the line says `a keeper could not check`, the held host's system disk may be failing, or the master's keeper was "
    "silent.",
)
def _vms_down(answers: Answers, names: Names) -> Iterator[Fault]:
    for group in _groups_with_problem(answers, "vms-down"):
        yield _group_fault(group, names, "down")


@rule(
    "vms-left-behind",
    ERROR,
    meaning="VMs that are not protected have gone down with their host, or have crashed.",
    remedy="Run `virsh start NAME` on their host, or `corolistener vm dismiss NAME`.",
)
def _vms_left_behind(answers: Answers, names: Names) -> Iterator[Fault]:
    """One problem for each VM, so that each is reported and ends by itself. They follow from no other problem: the return of
    their host does not mend them."""
    down = [row for row in unprotected_rows(answers) if row["down"]]
    for row in down[:LEFT_BEHIND_MOST]:
        details = f"{unprotected_text.describe_fate(row, names.by_id)}; it is {unprotected_text.describe_protection(row)}"
        text = f"{row['name']} on {names(row['node'])} is down: {details}"
        yield Fault(text, unprotected_text.describe_remedy(row, names.by_id), subject=row["name"])
    if rest := down[LEFT_BEHIND_MOST:]:
        text = f"more VMs are down, and not protected: {unprotected_text.join_names(rest)}"
        yield Fault(text, LIST, subject=vm_text.format_count(len(rest)))


def unprotected_rows(answers: Answers) -> list[UnprotectedRow]:
    return answers["vms"].get("others", unprotected_text.NONE)["vms"] if "vms" in answers else []


@rule(
    "vms-held-up",
    ERROR,
    meaning="A start has failed, or waits for a lock, a volume or a commit.",
    remedy="See [VMs](docs/guide/troubleshooting.md#a-vm-does-not-start).",
)
def _vms_held_up(answers: Answers, names: Names) -> Iterator[Fault]:
    for group in _groups_with_problem(answers, "vms-held-up"):
        has_failed = any(vm["troubles"] for vm in group["vms"])
        yield _group_fault(group, names, "down, and being retried" if has_failed else "down, and waiting to start")


@rule(
    "vms-suspended",
    WARNING,
    meaning="VMs are suspended, and not by their users.",
    remedy="See [VMs](docs/guide/troubleshooting.md#a-vm-does-not-start).",
)
def _vms_suspended(answers: Answers, names: Names) -> Iterator[Fault]:
    disallowed = {node["id"] for node in answers["nodes"] if "disallowed" in node["why"]}
    for group in _groups_with_problem(answers, "vms-suspended"):
        why = "its node has lost its lease"
        if all(vm["node"] in disallowed for vm in group["vms"]):
            why = "its node is not readmitted yet"
        yield _group_fault(group, names, "suspended", why)


@rule(
    "vms-in-doubt",
    WARNING,
    meaning="The state of VMs is unknown.",
    remedy="See [VMs](docs/guide/troubleshooting.md#a-vm-does-not-start).",
)
def _vms_in_doubt(answers: Answers, names: Names) -> Iterator[Fault]:
    for group in _groups_with_problem(answers, "vms-in-doubt"):
        yield _group_fault(group, names, "in doubt", vm_text.IN_DOUBT)


@rule(
    "vms-troubled",
    WARNING,
    meaning="A VM has crashed lately, cannot be migrated, or has a second instance or a namesake.",
    remedy="See `corolistener vm show NAME`.",
)
def _vms_troubled(answers: Answers, names: Names) -> Iterator[Fault]:
    for group in _groups_with_problem(answers, "vms-troubled"):
        yield _group_fault(group, names, "in trouble")


@rule(
    "vms-left",
    WARNING,
    meaning="A user has migrated a VM out of the cluster.",
    remedy="[Forget it, or migrate it back](docs/guide/vms.md#migrate-out-of-the-cluster).",
)
def _vms_left(answers: Answers, names: Names) -> Iterator[Fault]:
    for group in _groups_with_problem(answers, "vms-left"):
        yield _group_fault(group, names, "gone")


@rule(
    "vms-unprotected", WARNING, meaning="No other node could start these VMs.", remedy="Give another node what the line names."
)
def _vms_unprotected(answers: Answers, names: Names) -> Iterator[Fault]:
    for group in _groups_with_problem(answers, "vms-unprotected"):
        yield _group_fault(group, names, NOT_PROTECTED)


@rule(
    "vms-misplaced",
    WARNING,
    meaning="VMs run against a [placement rule](docs/guide/placement.md).",
    remedy="`corolistener balance`",
)
def _vms_misplaced(answers: Answers, names: Names) -> Iterator[Fault]:
    if "vms" in answers and (count := answers["vms"]["misplaced"]):
        text = f"{vm_text.format_count(count)} {'runs' if count == 1 else 'run'} against a placement rule"
        yield Fault(text, f"{LIST} and `corolistener balance --dry-run`", subject=vm_text.format_count(count))


def _single_losses(answers: Answers) -> list[Loss]:
    """Return the losses of one node. Without a gap among them, those for which only the VMs' own start is in doubt."""
    surveyed = [each for each in answers["failover"]["losses"] if len(each["lose"]) == 1] if "failover" in answers else []
    if "tolerance" in answers and surveyed and not any(each["gaps"] for each in surveyed):
        return answers["tolerance"]["blocked"]
    return surveyed


@rule(
    "failover-blocked",
    WARNING,
    meaning="The loss of one node would lack a quorum, a proof, a master, a standby or a mirror's copy.",
    remedy="Add what the line names; see [losses](docs/guide/troubleshooting.md#the-cluster-would-not-survive-a-loss).",
)
def _failover_blocked(answers: Answers, names: Names) -> Iterator[Fault]:
    held = names.join(hold_text.held_nodes(answers))
    for each in failover_obstacles(answers, names):
        remedy = f"repair the daemon on {held} first" if held else each.remedy
        headline = "a failover is not confirmed yet" if each.kind == "not-known-yet" else "a failover is blocked"
        yield Fault(f"{headline}: {each.text}", remedy, kind=each.kind)


def failover_obstacles(answers: Answers, names: Names) -> Iterator[Fault]:
    """Yield what the loss of one node would cost, for each kind of gap."""
    kinds = defaultdict[str, list[tuple[int, Gap]]](list)
    for loss in () if answers["panic"] else _single_losses(answers):
        for gap in loss["gaps"]:
            kinds[gap["why"]].append((loss["lose"][0], gap))
    if mirrors.are_reports_awaited(answers):
        kinds.pop("not-known-yet", None)
    for why, found in kinds.items():
        which = " or ".join(names(node) for node, _ in found) if len(found) < len(answers["nodes"]) else "any node"
        about = Gap(why=why, nodes=sorted({node for _, gap in found for node in gap["nodes"]}))
        text = f"if {which} were lost, {vm_text.gap_cost(about, names.by_id)}"
        yield Fault(text, vm_text.gap_remedy(about, names.by_id), kind=why)


@rule(
    "no-room-for-failover",
    WARNING,
    meaning="The VMs of one node would not all fit on the others.",
    remedy="See [losses](docs/guide/troubleshooting.md#the-cluster-would-not-survive-a-loss).",
)
def _no_room_for_failover(answers: Answers, names: Names) -> Iterator[Fault]:
    short = answers["tolerance"]["short"] if "tolerance" in answers and not mirrors.are_reports_awaited(answers) else []
    stale = {loss["lose"][0] for loss in _single_losses(answers) for gap in loss["gaps"] if gap["why"] == "mirror-behind"}
    short = [each for each in short if each["node"] not in stale]  # those VMs lack a copy, not room
    losses = [f"if {names(each['node'])} were lost, {vm_text.format_unfit_count(each['vms'])}" for each in short[:NODES_MOST]]
    if rest := [names(each["node"]) for each in short[NODES_MOST:]]:
        losses.append(f"the VMs of {vm_text.join_words(rest, NODES_MOST)} would not all fit either")
    if losses:
        yield Fault(f"not all VMs can fail over: {'; '.join(losses)}", "see `corolistener plan --any 1`")


@rule(
    "reserve-too-small",
    WARNING,
    meaning="`[vms] tolerate` is not met.",
    remedy="See [losses](docs/guide/troubleshooting.md#the-cluster-would-not-survive-a-loss).",
)
def _reserve_too_small(answers: Answers, names: Names) -> Iterator[Fault]:
    if mirrors.are_reports_awaited(answers):
        return
    if "tolerance" in answers and answers["tolerance"]["any"] < (wanted := answers["tolerance"]["tolerate"]):
        unmet = render.describe_unmet_tolerance(answers["tolerance"], format_loss_of(wanted))
        if answers["tolerance"]["blocked"] and not answers["tolerance"]["short"]:
            headline = "the cluster tolerates no loss now"  # more memory would not help
        else:
            headline = "the reserve is too small"
        yield Fault(f"{headline}: {unmet} ([vms] tolerate)", f"see `corolistener plan --any {wanted}`")


@rule("vms-starting", NOTE, meaning="VMs are being placed or started.", remedy="Wait.")
def _vms_starting(answers: Answers, names: Names) -> Iterator[Fault]:
    for group in _groups_with_problem(answers, "vms-starting"):
        yield _group_fault(group, names, "starting")


def count_unprotected(answers: Answers) -> int:
    """Return how many VMs no other node would start: the running unmanaged VMs, and the pinned VMs."""
    running = answers["vms"]["unprotected"] if "vms" in answers else 0
    pinned = answers["tolerance"]["pinned"] if "tolerance" in answers else []
    return running + len(pinned)


def unknown_vm_lines(answers: Answers) -> list[str]:
    """Return where `count_unprotected` may miss VMs. That is no problem of its own: the absent or silent node has one."""
    if "vms" not in answers:
        return []
    found = answers["vms"]["unprotected_by_node"]
    if "others" in answers["vms"]:  # an absent node is listed as it was last seen
        found = [each for each in found if each["unknown"] != "absent" or each["node"] in answers["vms"]["others"]["unlisted"]]
    return list(vm_text.unknown_vm_lines(found, Names(answers).by_id))


@rule(
    "vms-unmanaged",
    NOTE,
    meaning="Running VMs are [not protected](docs/guide/vms.md#exclude-a-vm): the cluster neither restarts nor moves them.",
    remedy="`corolistener vm list` says why. Shut them down before you reboot their host.",
)
def _vms_unmanaged(answers: Answers, names: Names) -> Iterator[Fault]:
    """A note, because a user may want such a VM, and a warning would send mails and raise alerts for ever."""
    if "vms" not in answers or not (count := answers["vms"]["unprotected"]):
        return
    found = answers["vms"]["unprotected_by_node"]
    headline = vm_text.describe_unprotected(found, names.by_id)
    named = [vm for each in found for vm in each["vms"]]
    text = f"{headline}: the cluster neither restarts nor moves such a VM"
    if count == len(named) == 1:
        text += f" ({unmanaged.describe_reason(named[0]['why'])})"
    yield Fault(text, LIST, subject=vm_text.format_count(count))


@rule(
    "vms-pinned",
    NOTE,
    meaning="VMs are not protected, because no other node may take them.",
    remedy="See `corolistener plan --any 1`.",
)
def _vms_pinned(answers: Answers, names: Names) -> Iterator[Fault]:
    if pinned := answers["tolerance"]["pinned"] if "tolerance" in answers else []:
        text = f"{vm_text.join_words(pinned, vm_text.NAMED_MOST)} {'is' if len(pinned) == 1 else 'are'} not protected"
        yield Fault(text, "`corolistener plan --any 1` says why", subject=vm_text.format_count(len(pinned)))
