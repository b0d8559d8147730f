"""Tests when each kind of proof about a lost node becomes valid (safety.md, "The argument", 5)."""

from dataclasses import replace

import pytest

from corolistener.core.fencing import kinds
from corolistener.core.fencing.evidence import Fencing, Loss, earliest_proof_at, first_valid_proof
from corolistener.core.model import overlap
from corolistener.core.model.config import ProofKind, Timing, VmConfig
from corolistener.core.model.rows import Known, Proven
from corolistener.ids import Instant, NodeId

N1 = NodeId(1)
LOST = Instant(50_000)
TIMING = Timing()
ARMED = Known(N1, "boot", 5130, 2000, 10_000)
UNARMED = Known(N1, "boot", 5130, 2000)
ALL = tuple(ProofKind)
SUSPENDED_MS = 5130 + 2000 + 1000
RESET_MS = SUSPENDED_MS + 10_000
LET_GO_MS = 5130 + 2000


def seen(kind: ProofKind | None = None, boot: str = "boot", alive: bool = True) -> Fencing:
    evidence = {N1: {kind: Proven(N1, boot, kind)}} if kind is not None else {}
    return Fencing(gone={N1: LOST}, alive={N1} if alive else set(), evidence=evidence)


def loss(known: Known, fencing: Fencing, accepted: tuple[ProofKind, ...], exclusive: bool) -> Loss:
    about = fencing.evidence_about(N1, known.boot, accepted)
    return Loss(known=known, since=LOST, alive=N1 in fencing.alive, seen=about, accepted=accepted, exclusive=exclusive)


def test_nothing_is_subtracted_from_the_deadline() -> None:
    assert kinds.KINDS[ProofKind.WATCHDOG].timeout_ms(ARMED, TIMING) == 18_130
    assert kinds.KINDS[ProofKind.WATCHDOG].timeout_ms(UNARMED, TIMING) is None
    assert kinds.KINDS[ProofKind.SUSPEND].timeout_ms(UNARMED, TIMING) == 8_130
    assert kinds.KINDS[ProofKind.AGENT].timeout_ms(ARMED, TIMING) is None


def test_only_the_longer_of_grace_and_watchdog_counts_if_the_row_says_so() -> None:
    known = replace(ARMED, later=(("overlap", "true"),))  # a stored format
    assert kinds.deadline_ms(known, TIMING) == 16_130
    assert kinds.deadline_ms(replace(known, grace_ms=12_000), TIMING) == 18_130
    assert kinds.deadline_ms(overlap.without_overlap(known), TIMING) == 18_130


@pytest.mark.parametrize(
    ("known", "fencing", "accepted", "exclusive", "after_ms", "kind"),
    [
        (ARMED, seen(), ALL, True, RESET_MS - 1, ProofKind.SUSPEND),
        (ARMED, seen(), ALL, True, SUSPENDED_MS - 1, None),
        (ARMED, seen(), (ProofKind.WATCHDOG,), True, RESET_MS - 1, None),
        (ARMED, seen(), (ProofKind.WATCHDOG,), True, RESET_MS, ProofKind.WATCHDOG),
        (ARMED, seen(), (ProofKind.WATCHDOG,), False, 1_000_000, None),
        (UNARMED, seen(), (ProofKind.WATCHDOG,), True, 1_000_000, None),
        (UNARMED, seen(), (ProofKind.SUSPEND,), True, SUSPENDED_MS, ProofKind.SUSPEND),
        (UNARMED, seen(alive=False), (ProofKind.SUSPEND,), True, 1_000_000, None),
        (UNARMED, seen(), (ProofKind.SUSPEND,), False, 1_000_000, None),
        (UNARMED, seen(ProofKind.AGENT), (ProofKind.AGENT,), False, 0, ProofKind.AGENT),
        (UNARMED, seen(ProofKind.AGENT, boot="older"), (ProofKind.AGENT,), True, 0, None),
        (UNARMED, seen(ProofKind.AGENT), (ProofKind.OPERATOR,), True, 1_000_000, None),
        (UNARMED, seen(ProofKind.OPERATOR), (ProofKind.OPERATOR,), False, LET_GO_MS, ProofKind.OPERATOR),
        (UNARMED, seen(ProofKind.OPERATOR), (ProofKind.OPERATOR,), False, LET_GO_MS - 1, None),
        (UNARMED, seen(ProofKind.FAREWELL), (ProofKind.FAREWELL,), False, 0, ProofKind.FAREWELL),
    ],
)
def test_proof(
    known: Known, fencing: Fencing, accepted: tuple[ProofKind, ...], exclusive: bool, after_ms: int, kind: ProofKind | None
) -> None:
    found = first_valid_proof(loss(known, fencing, accepted, exclusive), TIMING, Instant(LOST + after_ms))
    assert (found.kind if found is not None else None) is kind
    assert found is None or found.boot == known.boot


def test_when_a_proof_is_coming() -> None:
    assert earliest_proof_at(loss(ARMED, seen(), (ProofKind.WATCHDOG,), True), TIMING) == LOST + RESET_MS
    assert earliest_proof_at(loss(ARMED, seen(), ALL, True), TIMING) == LOST + SUSPENDED_MS
    assert earliest_proof_at(loss(ARMED, seen(), (ProofKind.AGENT,), True), TIMING) is None
    assert earliest_proof_at(loss(ARMED, seen(), ALL, False), TIMING) is None


def test_a_wait_delays_timeouts_but_not_evidence() -> None:
    later = Instant(LOST + 2 * RESET_MS)
    silent = replace(loss(ARMED, seen(), ALL, True), no_timeout_before=later)
    fenced = replace(loss(ARMED, seen(ProofKind.AGENT), ALL, True), no_timeout_before=later)
    assert earliest_proof_at(silent, TIMING) == later
    assert earliest_proof_at(fenced, TIMING) == LOST


def test_what_was_seen_of_an_absence_is_void_when_it_ends() -> None:
    fencing = seen(ProofKind.AGENT)
    fencing.forget_absence(N1)
    assert fencing == Fencing()
    fencing = seen(ProofKind.AGENT)
    fencing.forget_all_absences()
    assert fencing == Fencing()


def test_when_an_operators_word_counts() -> None:
    assert earliest_proof_at(loss(UNARMED, seen(ProofKind.OPERATOR), (ProofKind.OPERATOR,), True), TIMING) == LOST + LET_GO_MS
    assert earliest_proof_at(loss(UNARMED, seen(ProofKind.AGENT), (ProofKind.AGENT,), True), TIMING) == LOST, (
        "an agent looks from outside"
    )


@pytest.mark.parametrize(("weak", "known", "counts"), [("", False, True), ("virtual", False, False), ("virtual", True, True)])
def test_a_watchdog_that_stands_still_with_its_node_is_no_proof(weak: str, known: bool, counts: bool) -> None:
    accepted = kinds.valid_proof_kinds(VmConfig(weak_watchdogs=known), weak)
    assert (ProofKind.WATCHDOG in accepted) == counts
    assert {*accepted, ProofKind.WATCHDOG} == set(VmConfig().proofs), "the other kinds of proof stay valid"
    assert (ProofKind.SUSPEND in kinds.valid_proof_kinds(VmConfig(proofs=ALL, weak_watchdogs=known), weak)) == counts, (
        "a node counts its lease itself"
    )


def test_every_kind_of_proof_is_registered() -> None:
    assert list(kinds.KINDS) == list(ProofKind)


def test_evidence_about_an_older_boot_does_not_hide_the_next_deadline() -> None:
    accepted = (ProofKind.AGENT, ProofKind.WATCHDOG)
    assert earliest_proof_at(loss(ARMED, seen(ProofKind.AGENT, boot="older"), accepted, True), TIMING) == LOST + RESET_MS
