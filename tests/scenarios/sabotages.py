"""Sabotaged cores: each breaks one rule of safety.md, and a checker must detect it.

If a second rule protects against the same error, both are broken, because the first sabotage alone would do no harm.
`sabotages.md` names the run or story that detects each one. `python -m scenarios.sabotages` in tests/ generates this table.
"""

import argparse
import multiprocessing
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from sim.runs import aimed

from corolistener.core.fencing import agents, evidence, proofs
from corolistener.core.fencing.evidence import Fencing
from corolistener.core.ledger import member_reports, replication, writing
from corolistener.core.machine import Core
from corolistener.core.mastership import mastership
from corolistener.core.membership import admission
from corolistener.core.membership.facts import Facts
from corolistener.core.membership.lease import Lease
from corolistener.core.model.config import Config, ProofKind, Timing
from corolistener.core.model.reports import VmState
from corolistener.core.model.rows import Known, Ledger, Placed, Proven, Rows
from corolistener.core.placement import account
from corolistener.core.protocol.actions import StartVm
from corolistener.core.protocol.events import Outcome
from corolistener.core.recovery import adoption, migration, relocation
from corolistener.core.state import State
from corolistener.core.vms import arrivals, rogues, targets
from corolistener.core.vms.instance import Instance, Operation, Target
from corolistener.core.vms.instances import Instances
from corolistener.core.vms.watchdog import dangers, feeding
from corolistener.engine import pump
from corolistener.engine.pump import escaped
from corolistener.errors import ConfigError, InvariantViolation
from corolistener.ids import Instant, NodeId, VmName
from corolistener.sim.checkers.checker import CoreFailed, Violated
from corolistener.sim.machine.hypervisor import Hypervisor
from corolistener.sim.runs import script
from corolistener.sim.runs.seeds import FAULTS_MS, Plan, draw, play

from . import sabotages_care, sabotages_ledger
from .sabotages_arbiter import ARBITER
from .sabotages_disarm import DISARM
from .sabotages_disk import DISK
from .sabotages_doubles import DOUBLES
from .sabotages_duties import DUTIES
from .sabotages_halves import HALVES
from .sabotages_identity import IDENTITY
from .sabotages_messages import MESSAGES
from .sabotages_pauses import PAUSES
from .sabotages_processes import PROCESSES
from .sabotages_recovery import RECOVERY
from .sabotages_service import SERVICE
from .sabotages_storage import STORAGE
from .sabotages_transfers import TRANSFERS
from .sabotages_votes import VOTES
from .sabotages_witness import WITNESS
from .sabotages_xapi import XAPI

HERE = Path(__file__).parent
TABLE = HERE / "sabotages.md"
SEEDS_MOST = 25
NODES, VMS = (2, 5), 8

_stable, _write, _deadline_ms, _aim, _toward = (
    replication.committed,
    writing.proceed,
    evidence.deadline_ms,
    targets.target_of,
    Instance._toward,
)
_reconcile, _reported, _owed = adoption.reconcile, adoption._reported, proofs.awaiting_recovery
_choose, _gone = mastership.choose, Instances.gone
_feed, _open = feeding.feed, replication._open


def _stored_at_once(s: State, now: Instant) -> None:
    _write(s, now)
    s.replica.stored = s.replica.version


def _short(kind: ProofKind, known: Known, timing: Timing) -> int | None:
    waits = _deadline_ms(kind, known, timing)
    return None if waits is None else waits - 10_000


def _never_suspended(*words: Any) -> Target:
    wish = _aim(*words)
    return Target.KEEP if wish is Target.SUSPEND else wish


def _never_destroyed(instance: Instance, aim: Target, generation: int) -> Operation | None:
    operation = _toward(instance, aim, generation)
    return None if operation is Operation.DESTROY else operation


def _all_on(s: State) -> tuple[dict[VmName, Placed], set[VmName]]:
    placed, forgotten = _reconcile(s)
    return {name: row for name, row in placed.items() if row.on}, forgotten


def _all_off(row: Placed, *_: object) -> Placed:
    return Placed(row.vm, row.node, row.generation, on=False)


def _private_obligations(s: State) -> tuple[NodeId, ...]:
    """Forget the VMs of a lost node if this node was not master when the node was lost."""
    return tuple(node for node in _owed(s) if node in s.fencing.gone and s.holders.former != node)


def _whatever_is_there(instance: Instance, placed: Any, me: NodeId, *rest: Any) -> Any:
    """Treat every instance as if it had the node and generation of its VM's placement."""
    mine = placed is not None and instance.state is not None
    return _aim(instance, replace(placed, node=me, generation=instance.generation) if mine else placed, me, *rest)


def _master_among_equals(s: State) -> Facts:
    """Let each node with the same priority as the master choose itself."""
    yield from _choose(s)
    mine, chosen = s.entry(s.me), s.entry(s.elected.master) if s.elected.master is not None else None
    if mine is not None and chosen is not None and mine.priority == chosen.priority and s.me in s.group.present:
        s.elected.master = s.me


def _without_panic(step: Callable[..., None]) -> Callable[..., None]:
    def instead(s: State, *rest: Any) -> None:
        panic, s.replica.ledger.panic = s.replica.ledger.panic, None
        step(s, *rest)
        s.replica.ledger.panic = panic

    return instead


def _fed_by_a_timer(s: State, now: Instant) -> None:
    held, ends = s.instances.unadmitted, s.lease.ends
    s.instances.unadmitted, s.lease.ends = False, Instant(now + 5000)
    _feed(s, now)
    s.instances.unadmitted, s.lease.ends = held, ends


def _lowest_opens(s: State, now: Instant) -> None:
    """Let the member with the lowest id open the ledger, whatever version it has."""
    if s.me == min(s.group.present, default=s.me):
        s.group.peers = {
            node: replace(peer, ledger=s.replica.version if node == s.me else replace(s.replica.version, seq=-1))
            for node, peer in s.group.peers.items()
        }
    _open(s, now)


_free, _take, _carry_out = member_reports.free, Ledger.take, Hypervisor.carry_out
_proof, _enough, _confirm = evidence.proof, replication.enough, Lease.confirm


def _created_running(hypervisor: Hypervisor, action: Any) -> Outcome:
    outcome = _carry_out(hypervisor, action)
    if (
        isinstance(action, StartVm)
        and (instance := hypervisor.instances.get(action.vm.name)) is not None
        and not instance.running
    ):
        hypervisor._run(instance, rogue=False)
    return outcome


def _never_voided(ledger: Ledger, rows: Rows) -> None:
    _take(ledger, replace(rows, voided=()))


def _both_sides(loss: evidence.Loss, timing: Timing, now: Instant) -> Any:
    return _proof(replace(loss, exclusive=True), timing, now)


def _half_is_enough(s: State, nodes: Collection[NodeId]) -> bool:
    return bool(nodes) if s.quorum.expected == 2 else _enough(s, nodes)


def _goes_on_trying(instance: Instance, *rest: Any) -> Target:
    exhausted, instance.exhausted = instance.exhausted, 0
    wish = _aim(instance, *rest)
    instance.exhausted = exhausted
    return wish


def _outdated_in_the_making(instance: Instance, *rest: Any) -> Target:
    """Treat an instance without a label as a stale one, although it may just be starting."""
    wish = _aim(instance, *rest)
    return Target.DESTROY if wish is Target.RUN and instance.state is VmState.SUSPENDED and instance.generation == 0 else wish


def _ended_once_more(instances: Instances, name: VmName, by_user: bool, now: Instant, timing: Timing) -> None:
    """Count every intended end as the user's will, even if this node knew of no instance."""
    known = name in instances.vms
    _gone(instances, name, by_user, now, timing)
    if known and by_user:
        instances.vms[name].ended = True


def _half_resumed(s: State, row: Placed, lost: set[NodeId], now: Instant) -> Placed | None:
    """Treat a half-migrated instance on the target as complete."""
    there = member_reports.report_of(s, row.vm.name, row.to)
    if there is not None and there.state is not None and not _free(s, row, row.to, lost):
        return replace(row, node=row.to, to=NodeId(0), live=True)
    return _left(s, row, lost, now)


_left, _configured = migration._left, Core._configured


def _unsaid(core: Core, config: Config, reloaded: bool, now: Instant) -> None:
    """Do not announce changed settings to the other nodes."""
    restate = core.state.out.hello
    _configured(core, config, reloaded, now)
    core.state.out.hello = restate


SABOTAGES: dict[str, list[tuple[Any, str, Any]]] = {
    "no proof is needed": [(evidence, "proof", lambda loss, *_: Proven(loss.known.node, loss.known.boot, ProofKind.WATCHDOG))],
    "deadlines are short": [(evidence, "deadline_ms", _short)],
    "delivered is stable": [(replication, "committed", lambda s: s.replica.version.index if s.replica.open else -1)],
    "acknowledged before it is stored": [(writing, "proceed", _stored_at_once)],
    "nothing is suspended": [(targets, "target_of", _never_suspended)],
    "the watchdog is always fed": [(dangers, "suspended", lambda s: True)],
    "stale copies are kept": [(Instance, "_toward", _never_destroyed)],
    "no memory is needed": [(account, "_obstacle", lambda checks, memory_kib, room: None)],
    "nothing is owed": [(proofs, "awaiting_recovery", lambda s: ())],
    "no VM is ever relocated": [(relocation, "_relocate", lambda s, lost: {})],
    "no VM is ever adopted": [(adoption, "_adopt", lambda *_: None)],
    "what users shut down is not taken in": [(adoption, "reconcile", _all_on)],
    "whatever is reported is shut down": [(adoption, "_reported", _all_off)],
    "a lease needs no confirmed heartbeat": [
        (Lease, "confirm", lambda self, now, me, quorum, lease_ms: setattr(self, "ends", Instant(now + lease_ms)))
    ],
    "resumed without a verdict": [
        (replication, "committed", lambda s: s.replica.version.index),
        (replication, "is_committed", lambda s, name, upto: True),
        (admission, "admitted", lambda s, upto: True),
    ],
    "placement and generation are ignored on return": [(targets, "target_of", _whatever_is_there)],
    "obligations are the former master's own": [(proofs, "awaiting_recovery", _private_obligations)],
    "a majority is one node": [(replication, "enough", lambda s, nodes: bool(nodes))],
    "the lowest member opens the ledger": [(replication, "_open", _lowest_opens)],
    "fencing and relocation go on in a panic": [
        (relocation, "decide", _without_panic(relocation.decide)),
        (agents, "proceed", _without_panic(agents.proceed)),
    ],
    "the watchdog is fed by a timer": [(feeding, "feed", _fed_by_a_timer)],
    "two masters on equal priority": [(mastership, "choose", _master_among_equals)],
    "vms are created running": [(Hypervisor, "carry_out", _created_running)],
    "a migration counts as on one node": [
        (member_reports, "free", lambda s, row, node, lost: node == row.to or _free(s, row, node, lost))
    ],
    "what is just being started is outdated, and its end its user's will": [
        (targets, "target_of", _outdated_in_the_making),
        (Instances, "gone", _ended_once_more),
    ],
    "who gave a vm up goes on trying": [(targets, "target_of", _goes_on_trying)],
    "what has half arrived is resumed": [(migration, "_left", _half_resumed)],
    "a lease is shorter than a reformation": [
        (Lease, "confirm", lambda self, now, me, quorum, lease_ms: _confirm(self, now, me, quorum, 1500))
    ],
    "a farewell counts though a vm is on its way": [
        (member_reports, "incoming", lambda s, node: False),
        (arrivals, "paused", lambda s, row: False),
    ],
    "a second copy of a vm that moves is not noticed": [
        (rogues, "by_hand", lambda s, instance, row, other: s.me not in row.holders and instance.state is not None),
    ],
    "an old proof counts for a new incarnation": [
        (Ledger, "take", _never_voided),
        (Ledger, "proven", lambda self, node: self.proofs.get(node)),
    ],
    "evidence outlives a return": [(Fencing, "returned", lambda self, node: self.gone.pop(node, None))],
    "other settings are not told": [(Core, "_configured", _unsaid)],
    "deadlines are accepted where quorum excludes nobody": [
        (evidence, "proof", _both_sides),
        (replication, "enough", _half_is_enough),
    ],
    **PAUSES,
    **DISK,
    **WITNESS,
    **TRANSFERS,
    **XAPI,
    **IDENTITY,
    **VOTES,
    **HALVES,
    **ARBITER,
    **sabotages_care.SABOTAGES,
    **SERVICE,
    **DUTIES,
    **STORAGE,
    **MESSAGES,
    **PROCESSES,
    **DOUBLES,
}

SABOTAGES |= sabotages_ledger.SABOTAGES
SABOTAGES |= RECOVERY
SABOTAGES |= DISARM


def _escaped(name: str, error: Exception) -> InvariantViolation:
    """Fail if a sabotage no longer fits the function that it replaces. It would stop every core, and so seem to be detected."""
    if isinstance(error, TypeError | AttributeError):
        raise SystemExit(f"the sabotage itself is broken: {error!r}") from error
    return escaped(name, error)


@contextmanager
def broken(name: str) -> Iterator[None]:
    """Run the core with this sabotage and without its own invariants: the checkers of the simulated world must detect it."""
    patches = [*SABOTAGES[name], (pump, "check", lambda *_: None), (pump, "escaped", _escaped)]
    kept = [getattr(where, attribute) for where, attribute, _ in patches]
    for where, attribute, instead in patches:
        setattr(where, attribute, instead)
    try:
        yield
    finally:
        for (where, attribute, _), was in zip(patches, kept, strict=True):
            setattr(where, attribute, was)


def _by_checker(error: Exception | None) -> str | None:
    """Return the finding of a checker. A core that fails, or any other exception, does not show that a checker works."""
    return str(error) if isinstance(error, Violated) and not isinstance(error, CoreFailed) else None


def told_by_story(name: str, story: Path) -> str | None:
    """Return what a checker finds in this story with the sabotage, or None. The story's expected output is ignored."""
    with broken(name):
        try:
            script.told(script.parse(story.read_text()))
        except (Violated, ConfigError) as error:  # a command can be impossible in the sabotaged cluster
            return _by_checker(error)
    return None


def _plan(by: str) -> Plan:
    kind, seed = by.split()
    return draw(int(seed), NODES, FAULTS_MS, VMS) if kind == "seed" else aimed.draw(kind, int(seed))


def told(name: str, by: str) -> str | None:
    """Return a checker's finding in one run, or None. The run is named as in the table: `story fencing/no-proof`, `seed 12`,
    or the name of an aimed generator with a seed."""
    if by.startswith("story "):
        return told_by_story(name, HERE / f"{by.removeprefix('story ')}.txt")
    with broken(name):
        return _by_checker(play(_plan(by)).error)


def search(name: str, first: str | None = None, most: int = SEEDS_MOST) -> tuple[str, str] | None:
    """Return the run that detects the sabotage, and its finding. Try `first`, then stories, then seeds that pass without it.

    Stories come before seeds, because a seed gives another run whenever the core or the faults change.
    """
    stories = [f"story {path.parent.name}/{path.stem}" for path in sorted(HERE.glob("*/*.txt"))]
    seeds = [f"{kind} {seed}" for seed in range(most) for kind in ("seed", *aimed.AIMS)]
    for by in [*([first] if first is not None else []), *stories, *seeds]:
        if (said := told(name, by)) is not None and (by.startswith("story") or play(_plan(by)).violation is None):
            return by, said
    return None


def recorded() -> dict[str, str]:
    """Return the run or story that the table names for each sabotage."""
    return {name: line.split("|")[2].strip() for name, line in rows().items()}


def rows() -> dict[str, str]:
    """Return the line of each sabotage in the page's first table."""
    table = TABLE.read_text().partition("\n|---")[2].partition("\n\n")[0]
    return {line.split("|")[1].strip(): line for line in table.splitlines()[1:]}


def _in_short(said: str) -> str:
    return " ".join(said.split())[:110].replace("|", "/")


def _row(name: str, first: str | None) -> str:
    found = search(name, first)
    assert found is not None, f"{name} is told by nothing"
    by, said = found
    print(f"{name}: {by}", flush=True)
    return f"| {name} | {by} | {_in_short(said)} |"


def drawn(names: list[str], jobs: int) -> list[str]:
    """Return all rows of the table, with a new search for the sabotages in `names`. `jobs`: number of processes."""
    old = rows()
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        before = recorded()
        new = {name: pool.apply_async(_row, (name, before.get(name))) for name in names}
        return [new[name].get() if name in new else old[name] for name in SABOTAGES]


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Draw sabotages.md anew: what tells of each sabotage.")
    parser.add_argument("names", nargs="*", metavar="NAME", help="sabotages to search again (all)")
    parser.add_argument("--jobs", type=int, default=2, metavar="N", help="processes (2)")
    return parser.parse_args()


if __name__ == "__main__":
    asked = _arguments()
    if unknown := set(asked.names) - set(SABOTAGES):
        sys.exit(f"sabotages: there is no sabotage named {min(unknown)!r}")
    lines = TABLE.read_text().splitlines()
    first = next(number for number, line in enumerate(lines) if line.startswith("|---"))
    last = next((number for number in range(first + 1, len(lines)) if not lines[number].startswith("|")), len(lines))
    table = drawn(asked.names or list(SABOTAGES), asked.jobs)
    TABLE.write_text("\n".join([*lines[: first + 1], *table, *lines[last:]]) + "\n")
