"""Decides whether this node is fit to be master, and reports the result to the members.

Safety rule 17, replace an unable master: A master that cannot do its work is replaced. Every daemon tests what a master needs,
before it joins and then every 5 s. A node with a lasting problem is not eligible.

A node is unable for one of three reasons: its machine lacks a directory, device or hook; the device of the cloud IP does not
reach the network; or it gave up a duty that kept failing (core/mastership/health). The node becomes able again only after a
much longer time than it took to become unable, so an unstable disk or cable causes only one failover.

If every node is unable, the election prefers a node that only gave up a duty, then the current master, then the highest rank.
The master reports a lost uplink only while it still hears the slaves, so that a short cut of a shared cable moves nothing.
"""

from dataclasses import replace

from corolistener.core.configuration import shared_settings
from corolistener.core.fencing import agents
from corolistener.core.ledger import state_disk
from corolistener.core.mastership import database_hosts
from corolistener.core.mastership.role import Problem
from corolistener.core.mastership.scope import MastershipScope
from corolistener.core.model.backoff import Backoff
from corolistener.core.model.health import SLOW_DISK, WHY_MOST, Condition, Health
from corolistener.core.protocol.actions import Multicast
from corolistener.core.protocol.events import Probed, SelfChecked, UplinksChanged
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import Able
from corolistener.ids import Instant, NodeId

UNABLE_MS = 10_000
ABLE_AGAIN_MS = 30_000
SLAVE_MS = 100
MASTER_MS = 800
"""How long the uplink must be lost before a slave or the master is unable. The slaves report first, so that the master stays
if a switch fails for all nodes."""
FENCING = "a VM hangs on its storage, so the node must be fenced"
NEEDED_MS = 3000
"""Replaces ABLE_AGAIN_MS for an uplink while the master is unable too."""
BARRED = Backoff(600_000, 24 * 3_600_000)
"""How long a node stays unable after it gave up a duty. The time doubles with each handover, until the node has had no failure
for the longest time. The bar must end, because only a new attempt can show that the cause is fixed."""


def on_machine_probed(s: MastershipScope, event: Probed, now: Instant) -> None:
    """Record the result of a check (probe) of this node's machine."""
    s.ability.machine.record_observation("; ".join(event.problems)[:WHY_MOST], now)


def on_self_checked(s: MastershipScope, event: SelfChecked) -> None:
    s.ability.findings = event.findings


def on_uplinks_changed(s: MastershipScope, event: UplinksChanged, now: Instant) -> None:
    """Record and log which network devices do not reach the network."""
    old = dict(s.ability.uplinks)
    new = dict(event.lost)
    for device in sorted(new.keys() - old.keys()):
        s.out.log(NoteCode.UPLINK_LOST, device=device, why=new[device])
    for device in sorted(old.keys() - new.keys()):
        s.out.log(NoteCode.UPLINK_BACK, device=device)
    s.ability.uplinks = event.lost
    s.ability.wired = event.wired
    s.ability.cardless = event.cardless
    device = s.config.cloud.device if s.config.cloud is not None else ""
    s.ability.uplink.record_observation(f"device {device}: {new[device]}"[:WHY_MOST] if device in new else "", now)


def give_up_duty(s: MastershipScope, duty: str, why: str, now: Instant) -> None:
    """Make this node unable, because one of its duties keeps failing."""
    ability = s.ability
    if now >= ability.barred_until + BARRED.most_ms:
        ability.handovers = 0
    ability.gave_up = why[:WHY_MOST]
    ability.duty = duty
    ability.barred_until = Instant(now + BARRED.delay_ms(ability.handovers + 1))


def lift_duty_bar(s: MastershipScope) -> None:
    """Make this node able again after it gave up a duty."""
    s.ability.gave_up = ""


def clear_duty_failures(s: MastershipScope) -> None:
    """Forget all failures of duties and retry at once, because an operator reports that their cause is fixed."""
    lift_duty_bar(s)
    s.ability.handovers = 0
    for duty in s.duties.all_duties():
        duty.watch.failures = 0
        duty.retry_at = Instant(0) if duty.watch.failure else duty.retry_at
        duty.watch.discard_checks()


def update_ability(s: MastershipScope, now: Instant) -> None:
    """Update whether this node can be master, once a problem or its absence is stable. Log a handover."""
    ability = s.ability
    for problem, due in ((ability.machine, _machine_change_at(s)), (ability.uplink, _uplink_change_at(s, now))):
        if due is not None and now >= due:
            problem.why = problem.found
    ability.fencing = FENCING if s.storages.fencing_since is not None else ""
    ability.settings = shared_settings.why_unfit_for_master(s)
    if now >= ability.barred_until:
        lift_duty_bar(s)
    if s.role.acting and ability.unable and s.elected.master not in (None, s.me):
        if ability.uplink.why:
            duty = "address"
        elif ability.gave_up:
            duty = ability.duty
        else:
            duty = ""
        s.out.log(NoteCode.HANDED_OVER, duty=duty, to=s.elected.master, why=ability.unable)
        ability.handovers += bool(ability.gave_up)


def _machine_change_at(s: MastershipScope) -> Instant | None:
    """Return when the latest probe changes this node's eligibility as master, unless a later probe has another result.

    If the state disks of all members fail, the master stays. It would otherwise hand over to the member that reports last.
    """
    everywhere = len(state_disk.unwritable_members(s)) == len(s.group.present) > 1
    if everywhere and s.elected.master == s.me and s.ability.machine.found:
        return None
    return _problem_change_at(s.ability.machine, UNABLE_MS, ABLE_AGAIN_MS)


def _uplink_change_at(s: MastershipScope, now: Instant) -> Instant | None:
    """Return when the state of the uplink changes this node's eligibility as master.

    The master gives way only if it still hears another member. Otherwise the ring uses the same cable, and the lease decides:
    a report would arrive only after a short interruption has ended, and would then cause a needless failover.
    """
    uplink = s.ability.uplink
    master = s.elected.master
    if master == s.me:
        heard = [at for node, at in s.group.seen.items() if node != s.me]
        alone = bool(heard) and max(heard) < uplink.since + MASTER_MS // 2
        return _problem_change_at(uplink, max(MASTER_MS, now - uplink.since + SLAVE_MS) if alone else MASTER_MS, 0)
    peer = s.group.peers.get(master) if master is not None and s.quorate else None
    if peer is None:
        return _problem_change_at(uplink, SLAVE_MS, 0)
    return _problem_change_at(uplink, SLAVE_MS, NEEDED_MS if peer.unable else ABLE_AGAIN_MS)


def _problem_change_at(problem: Problem, begins_ms: int, ends_ms: int) -> Instant | None:
    if bool(problem.found) is bool(problem.why):
        return None
    return Instant(problem.since + (begins_ms if problem.found else ends_ms))


def health_report(s: MastershipScope) -> Health:
    """Return this node's health report."""
    ability = s.ability
    gave_up = bool(ability.gave_up) and not ability.machine.why and not ability.uplink.why and not ability.fencing
    repairing = {duty.name.value for duty in s.duties.all_duties() if duty.watch.failure}
    failed = [(it.duty, it.why) for it in s.duties.report if it.condition is Condition.FAILED and it.duty in repairing]
    return Health(
        gave_up=gave_up,
        uplinks=ability.uplinks,
        wired=ability.wired if s.config.vms.hypervisor else (),
        cardless=ability.cardless if s.config.vms.hypervisor else (),
        links=s.connectivity.ring_links.down,
        failed=tuple(failed),
        storages=s.storages.failed,
        fencing=bool(ability.fencing),
        state_disk=state_disk.local_problem(s),
        database=bool(database_hosts.recorded_hosts(s)),
        server=s.config.serving.promotes,
        full=s.storages.full,
        findings=ability.findings,
        slow=(*s.storages.slow, SLOW_DISK) if s.disk.slow else s.storages.slow,
        examined=s.config.vms.examined,
        tried=s.config.vms.tried,
        lacks_watchdog=s.config.vms.lacks_watchdog,
    )


def send_able_if_changed(s: MastershipScope) -> None:
    """Send `Able` if the members' record of this node is outdated."""
    ability = s.ability
    peer = s.group.peers.get(s.me)
    if peer is None or not s.group.settled:
        return
    report = health_report(s)
    if peer.capacity != s.config.vms.capacity:  # the result of the examination is in a Hello that the members still await
        report = replace(report, examined=peer.health.examined, tried=peer.health.tried)
    able = Able(ability.unable, agents.fence_failures(s), report)
    if Able(peer.unable, peer.unfenced, peer.health) != able and ability.told != (s.group.epoch, able):
        ability.told = s.group.epoch, able
        s.out.emit(Multicast(able))


def on_able_message(s: MastershipScope, sender: NodeId, message: Able) -> None:
    """Record whether a member can take the duties of a master, its health, and the errors of its fence agents."""
    peer = s.group.peers.get(sender)
    why = message.health.state_disk
    if peer is not None and why and not peer.health.state_disk:
        s.out.log(NoteCode.STATE_DISK_FAILED, node=sender, why=why)
    if s.group.record_ability(sender, message) and message.why:
        s.out.log(NoteCode.UNABLE, node=sender, why=message.why)


def next_deadlines(s: MastershipScope, now: Instant) -> list[Instant | None]:
    """Return when `update_ability` must run again."""
    return [_machine_change_at(s), _uplink_change_at(s, now), s.ability.barred_until if s.ability.gave_up else None]
