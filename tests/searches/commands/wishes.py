"""What must have become of the VM after the accepted commands. sim/allowances has the doubts that allow a second result."""

from corolistener.sim.allowances import Allowance

from .cases import ENDERS, RELEASES, RELOCATIONS, RESTARTS, STARTS, STOPS, VM
from .record import ASLEEP, OFF, PAUSED, RUNS, Record, Step

MOVERS = (
    "start-on",
    "start-force",
    "migrate",
    *RELOCATIONS,
    "drain",
    "virsh-start-other",
    "virsh-migrate",
    "cancel",
    "balance",
)
EVENTS = {"sleeps": ASLEEP, "answer-lost": PAUSED, "leaves": OFF}
"""The condition on the members after an event of the guest."""
NOTICE_MS = 200
"""A daemon needs this time to record what a user has done with virsh."""


def conditions(record: Record) -> set[str]:
    """Return the conditions in which the VM may be in the end."""
    allowed = {RUNS}
    for step in record.steps:
        if step.accepted or step.name in EVENTS:
            allowed = _after(record, step, allowed)
        elif not step.refused:
            allowed |= _after(record, step, allowed)
    if _has_lost_its_host(record):
        if record.named(*RELEASES):
            allowed.add(OFF)
        if record.named("answer-lost") and allowed == {PAUSED}:
            return {OFF}
        if allowed & {PAUSED, ASLEEP}:
            allowed.add(RUNS)
    return allowed


def _after(record: Record, step: Step, allowed: set[str]) -> set[str]:
    if step.name == "stop" and record.named("deaf-guest"):
        return {OFF} | allowed  # the stop is given up, also if no command waits any more
    if step.name in STOPS:
        return {OFF}
    if step.name == "stop-cancel":
        return _after_cancel(record, step)
    if step.name in STARTS:
        return {RUNS, OFF} if Allowance.USER_SHUTS_DOWN.covers(user_shuts_down(record, step)) else {RUNS}
    if step.name in RESTARTS:
        return {RUNS}
    if step.name in RELOCATIONS:
        return {RUNS} | allowed if step.failed else {RUNS}
    if step.name in RELEASES:
        return _left_alone(record, step)
    if step.name in EVENTS:
        return {EVENTS[step.name]}
    if step.name in ("migrate", "drain", "balance") and Allowance.WOKEN_BY_MOVE.covers(ASLEEP in allowed):
        return allowed | {RUNS}
    if step.name.startswith("virsh-") and step.name != "virsh-migrate":
        return _after_virsh(record, step, allowed)
    return allowed


def _after_cancel(record: Record, step: Step) -> set[str]:
    """A guest that has begun to shut down stays off. Any other may still obey a press that is on its way."""
    guest = step.before.guest()
    if guest is not None and guest.shuts_down and not _is_unattended(record, guest.host, step.at):
        return {OFF}
    return {RUNS, OFF}


def _after_virsh(record: Record, step: Step, allowed: set[str]) -> set[str]:
    guest = step.before.guest()
    if step.name.startswith("virsh-start"):
        return {RUNS}
    if step.name == "virsh-resume":
        return {RUNS if each == PAUSED else each for each in allowed}
    unseen = _is_unattended(record, guest.host, step.at)
    if step.name == "virsh-suspend":
        overruled = unseen or guest.shuts_down or _in_progress(record, step, *ENDERS, "migrate", "virsh-migrate")
        return {PAUSED} | allowed if Allowance.PAUSE_OVERRULED.covers(overruled) else {PAUSED}
    if step.name == "virsh-shutdown":
        if not any(each.shuts_down for machines in record.during(step.at, step.at) for each in machines.guests):
            return allowed  # the guest has missed the button
        end = next((each for each in record.ends if each.vm == VM and each.at >= step.at), None)
        unseen = end is not None and _is_unattended(record, end.node, end.at)
    if Allowance.END_UNSEEN.covers(unseen) and allowed != {OFF}:
        return {OFF, RUNS}
    if Allowance.BOTH_SHUT_DOWN.covers(_in_progress(record, step, *RESTARTS, *RELOCATIONS) or record.guest_crashed):
        return {OFF, RUNS}
    return {OFF}


def _left_alone(record: Record, step: Step) -> set[str]:
    """Return what becomes of a VM that the cluster no longer manages."""
    guest = step.before.guest()
    if Allowance.CALL_UNDER_WAY.covers(_in_progress(record, step, *STARTS, *RESTARTS) or record.guest_crashed):
        return {RUNS, OFF}
    if guest is None or guest.shuts_down:
        return {OFF}
    if Allowance.OWN_PAUSE.covers(guest.condition == PAUSED and not record.named("virsh-suspend")):
        return {RUNS, PAUSED}
    return {guest.condition}


def user_shuts_down(record: Record, step: Step) -> bool:
    """Return whether the guest obeys a `virsh shutdown` at this step. The cluster cannot know that."""
    guest = step.before.guest()
    return guest is not None and guest.shuts_down and not record.named(*ENDERS, until=step.at)


def _in_progress(record: Record, step: Step, *names: str) -> bool:
    """A command that has failed may go on, for example after `arm`."""
    return any(not each.succeeded or each.result.at > step.at for each in record.named(*names, until=step.at))


def _is_unattended(record: Record, host: int, at: int) -> bool:
    return any(host not in machines.attended for machines in record.during(at, at + NOTICE_MS))


def _has_lost_its_host(record: Record) -> bool:
    return Allowance.HOST_LOST.covers(record.resets or record.named("host-dies", "cable-pulled"))


def hosts(record: Record) -> set[int]:
    """Return the hosts on which the VM may be in the end."""
    everywhere = set(record.history[0][1].on)
    if _has_lost_its_host(record):
        return everywhere
    allowed = {record.cluster.home}
    for step in record.named(*MOVERS):
        if step.name in ("cancel", "balance") or step.failed or not step.accepted:
            allowed = everywhere
        elif step.name == "drain":
            allowed = everywhere - {record.cluster.home} if step.succeeded and not record.named(*RELEASES) else everywhere
        else:
            allowed = {int(step.replies[0].fields.get("node", record.cluster.other))}
    return everywhere if record.named("second-instance") else allowed
