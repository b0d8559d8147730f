"""Judges the record of a case by the four rules for commands, and by the rule that no VM runs twice.

- A success is true: the machines agree with an answer when it is given, and the answer hides no power cut.
- A refusal changes nothing: the machines end as in the same case without that command.
- The last accepted command wins. sim/allowances has the doubts that allow two endings.
- Nothing else is stopped: no guest ends unasked or loses its power needlessly, no other VM is paused, and no host is reset.

Images have no locks here, so nothing hides a double run. A guest on a mirror must find every acknowledged write.
"""

from collections.abc import Iterator
from typing import NamedTuple

from corolistener.sim.allowances import Allowance
from corolistener.sim.machine.executions import End, Ending

from . import wishes
from .cases import ENDERS, RELEASES, RELOCATIONS, RESTARTS, STARTS, STOPS, VM
from .record import OFF, RUNS, Machines, Record, Step

TRUE = "a success is true"
REFUSAL = "a refusal changes nothing"
LAST = "the last accepted command wins"
HARM = "nothing else is stopped"
ONCE = "no VM runs twice"
MIRRORS = "a mirror loses nothing, and becomes whole"
ADVICE = "a remedy works as typed"
RULES = (TRUE, REFUSAL, LAST, HARM, ONCE, MIRRORS, ADVICE)

STUCK_MS = 60_000
"""A move must stand still for this long before it ends a hold."""
LAG_MS = 500
"""An answer may describe the machines as they were this long ago, and a call to libvirt may take this long."""


class Finding(NamedTuple):
    rule: str
    text: str


def findings(record: Record) -> list[Finding]:
    found = [Finding(ONCE, f"{name} has run twice") for name in sorted(record.twice)]
    found += [Finding(TRUE, text) for step in record.steps if step.succeeded for text in _untrue(record, step)]
    found += [Finding(HARM, text) for text in _harms(record)]
    found += [Finding(ADVICE, text) for text in record.wrong_advice]
    if record.lost_writes:
        found.append(Finding(MIRRORS, record.lost_writes))
    return list(dict.fromkeys(found + owed(record)))


def owed(record: Record) -> list[Finding]:
    """Return the findings that time may still mend."""
    last = record.last
    guest = last.guest()
    allowed = wishes.conditions(record)
    found = [Finding(HARM, f"{name} stays {last.condition(name)}") for name in _others(record) if last.condition(name) != RUNS]
    if last.condition() not in allowed:
        found.append(Finding(LAST, f"{VM} is {last.condition()}, not {' or '.join(sorted(allowed))}"))
    elif guest is not None and guest.host not in wishes.hosts(record):
        found.append(Finding(LAST, f"{VM} is on the wrong host"))
    if record.unfinished:
        found.append(Finding(MIRRORS, record.unfinished))
    return found


def compared(record: Record, control: Record) -> list[Finding]:
    """Judge a case with a refusal. `control` is the same case without that command, and answers for its own findings."""
    inherited = findings(control)
    found = [each for each in findings(record) if each not in inherited]
    if _outcome(record) != _outcome(control):
        found.append(Finding(REFUSAL, "the machines end otherwise than without the refused command"))
    return found


def _outcome(record: Record) -> tuple:
    guests = [(each.name, each.host, each.condition) for each in record.last.guests]
    ends = sorted((each.vm, each.node, each.how.name) for each in record.ends)
    return guests, ends, [host for _, host in record.resets]


def _others(record: Record) -> list[str]:
    return [each.name for each in record.history[0][1].guests if each.name != VM]


# -- a success is true


def _untrue(record: Record, step: Step) -> Iterator[str]:
    at = step.result.at
    lies = [_lie(record, step, machines) for machines in record.during(max(step.at, at - LAG_MS), at)]
    if all(lies):
        yield f"{step.name} succeeds, but {lies[-1]}"
    if step.name in ENDERS and not step.name.endswith("force"):
        ends = [each.how for each in record.ends if each.vm == VM and step.at <= each.at <= at]
        is_overruled = record.named("relocate-force")  # the VM has booted elsewhere, and that command reports the cut
        if Ending.CUT in ends and "forced" not in step.result.fields and not (record.guest_crashed or is_overruled):
            yield f"{step.name} does not say that the power was cut"
        if ends == [Ending.CLEAN] and "forced" in step.result.fields:
            yield f"{step.name} says that the power was cut, but the guest has shut down"
    if step.name == "disarm" and any(when > at and not _has_failed(record, host) for when, host in record.resets):
        yield "disarm succeeds, but a host is reset"


def _lie(record: Record, step: Step, machines: Machines) -> str:
    """Return what contradicts the success of a command, or ''."""
    guest = machines.guest()
    if step.name in STOPS:
        return (
            ""
            if guest is None or Allowance.OUTDATED_LEFT.covers(_is_outdated(record, machines))
            else f"{VM} is {guest.condition}"
        )
    if step.name == "drain":
        left = {each.name for each in machines.guests if each.host == record.cluster.home}
        if record.named(*RELEASES):
            left.discard(VM)
        return f"{min(left)} is still there" if left else ""
    if step.name not in {*STARTS, *RESTARTS, *RELOCATIONS, "migrate", "cancel"}:
        return ""
    keeps_guest = step.name in ("migrate", "cancel")
    if guest is None or (guest.condition != RUNS and not keeps_guest):
        return f"{VM} is {machines.condition()}"
    named = step.name in ("start-on", "start-force", "migrate")
    if guest.host != int(step.result.fields["node"]) or (named and guest.host != record.cluster.other):
        return f"{VM} is on another host"
    if step.name in STARTS and guest.shuts_down and not record.named("virsh-shutdown"):
        return f"{VM} is shutting down"
    if step.name in RESTARTS and guest.booted_at < step.at:
        return f"{VM} has not booted"
    rebooted = any(each.vm == VM and step.at < each.at <= guest.booted_at for each in record.ends)
    if keeps_guest and rebooted and not record.named(*RESTARTS) and not record.guest_crashed:
        return f"{VM} has lost its memory"
    return ""


def _is_outdated(record: Record, machines: Machines) -> bool:
    """Return whether only the paused instance of a host without a cable is left. The ending shows whether it runs again."""
    guest = machines.guest()
    return guest.condition != RUNS and guest.host not in machines.attended and bool(record.named("cable-pulled"))


# -- nothing else is stopped


def _harms(record: Record) -> Iterator[str]:
    yield from (f"a daemon has failed: {each}" for each in sorted(record.errors))
    for at, host in record.resets:
        if not _has_failed(record, host) and not Allowance.STUCK_MOVE.covers(_frees_a_move(record, at)):
            yield f"n{host} is reset"
    for end in record.ends:
        if end.how in (Ending.CUT, Ending.CLEAN) and not _has_failed(record, end.node) and (why := _unasked(record, end)):
            yield f"{end.vm} {end.how.value} {why}"
    if not record.resets and not _has_failed(record, record.cluster.home) and not record.named("host-dies", "drain", "balance"):
        for name in _others(record):
            if any(machines.condition(name) not in (RUNS, OFF) for _, machines in record.history):
                yield f"{name} was paused"


def _has_failed(record: Record, host: int) -> bool:
    causes = record.named("cable-pulled", "keeper-hangs", "fence", "confirm", "recover-without")
    return host == record.cluster.home and Allowance.HOST_GIVEN_UP.covers(causes)


def _frees_a_move(record: Record, at: int) -> bool:
    """Return whether a reset has ended a stuck move, and all VMs ran again while the daemon stayed away (safety rule 49)."""
    if not record.named(*RELOCATIONS, "migrate", "drain", until=at - STUCK_MS):
        return False
    names = [VM, *_others(record)]
    everyone = record.history[0][1].attended
    later = [machines for when, machines in record.history if when > at and machines.attended != everyone]
    return any(all(machines.condition(name) == RUNS for name in names) for machines in later)


def _unasked(record: Record, end: End) -> str:
    """Return why the cluster must not have ended a guest so, or ''."""
    if end.vm != VM:
        return "unasked"
    earlier = [each.at for each in record.ends if each.vm == VM and each.at < end.at and each.node == end.node]
    if Allowance.GUEST_FAILED.covers(record.guest_crashed) and not earlier:
        return ""
    if Allowance.USERS_CAUSE.covers(record.named("second-instance")) and end.node == record.cluster.other and not earlier:
        return ""
    since = max(earlier, default=0)
    orders = [each for each in record.named(*ENDERS, "virsh-shutdown", until=end.at) if each.at >= since]
    if not orders:
        return "unasked"
    if end.how is Ending.CLEAN:
        return ""
    withdrawn_at = max((each.at for each in record.named(*STARTS, *RELEASES, until=end.at - LAG_MS)), default=0)
    orders = [each for each in orders if each.name in ENDERS and each.at >= withdrawn_at]
    if not orders:
        return "after the stop was withdrawn"
    if any(each.name.endswith("force") for each in orders):
        return ""
    if Allowance.MAY_RUN_OUTSIDE.covers(record.named("answer-lost")):
        return ""
    return "without --force"
