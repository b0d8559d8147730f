"""The guards of safety rule 52 that only a race or several faults reach. Each case differs from an allowed one in one fact."""

from dataclasses import replace

import pytest

from corolistener.core.mirrors import rules
from corolistener.core.mirrors.rules import Facts, MirrorClaim
from corolistener.core.model.mirrors import CopyState, Disk, Link, Mirror, MirrorStage, Side
from corolistener.core.protocol.mirrors import CopyReport, MirrorStep, SourceCheck, Stand

ME = 1
OTHER = 2
ROW = Mirror("web", "id", 0, 1 << 30, (Side(ME, "a"), Side(OTHER, "b")), ME, MirrorStage.READY, number="7")
GOOD = CopyState("id", serial=1, disk=Disk.UP_TO_DATE)
BOOTED = replace(GOOD, disk=Disk.CONSISTENT)
DISKLESS = replace(GOOD, disk=Disk.DISKLESS)
FROZEN = replace(GOOD, frozen=True)
PRIMARY = replace(GOOD, primary=True)
PAIRED = replace(GOOD, link=Link.CONNECTED, peer_disk=Disk.UP_TO_DATE)
EXTENDED = replace(BOOTED, volume_size=ROW.size)
GROWN = replace(GOOD, link=Link.WAITING, volume_size=ROW.size, device_size=ROW.size)
SERVED = replace(PAIRED, disk=Disk.DISKLESS)


def facts(copy, theirs=GOOD, sole=0, stand=Stand.HOLDS, number="7", claim=MirrorClaim.NONE):
    row = replace(ROW, sole=sole)
    other = CopyReport(theirs, stand, number)
    return Facts(me=ME, row=row, copy=copy, claim=claim, spent=False, other=other, other_here=True, other_owns=True)


EXCLUDED = facts(BOOTED, sole=OTHER)
NAMED = facts(BOOTED, sole=ME)
MEETINGS = {
    "the row is returned": (EXCLUDED, facts(BOOTED, sole=OTHER, stand=Stand.RETURNS)),
    "the report is about another row": (EXCLUDED, facts(BOOTED, sole=OTHER, number="6")),
    "the named host is frozen": (EXCLUDED, facts(BOOTED, FROZEN, OTHER)),
    "the excluded host is primary": (NAMED, facts(BOOTED, PRIMARY, ME)),
    "the excluded host is frozen": (NAMED, facts(BOOTED, FROZEN, ME)),
    "the named host has no disk": (facts(SERVED, GOOD, ME), facts(SERVED, BOOTED, ME)),
    "the named host has neither disk nor link": (facts(SERVED, GOOD, ME), facts(DISKLESS, GOOD, ME)),
    "a good copy has no row": (facts(BOOTED, BOOTED), facts(BOOTED, GOOD)),
    "the peer has no disk": (facts(BOOTED, BOOTED), facts(BOOTED, DISKLESS)),
    "the peer without a disk is primary": (facts(BOOTED, BOOTED), facts(BOOTED, replace(DISKLESS, primary=True))),
    "the excluded peer has no disk": (facts(BOOTED, BOOTED, ME), facts(BOOTED, DISKLESS, ME)),
    "this excluded host has no disk": (facts(DISKLESS, GOOD, OTHER), facts(DISKLESS, BOOTED, OTHER)),
    "the peer has not listed the failure": (facts(SERVED, GOOD, ME), facts(SERVED, PAIRED, ME)),
    "the peer has grown alone": (facts(EXTENDED, GROWN, OTHER), facts(BOOTED, GROWN, OTHER)),
    "the grown peer does not wait": (facts(EXTENDED, GROWN, OTHER), facts(EXTENDED, replace(GROWN, link=Link.ALONE), OTHER)),
    "the peer's copy is discarded": (facts(GOOD), facts(GOOD, replace(GOOD, serial=0))),
    "the loser is still primary": (facts(GOOD, PRIMARY, ME), replace(facts(GOOD, PRIMARY, ME), other_owns=False)),
}


@pytest.mark.parametrize("danger", MEETINGS)
def test_connect(danger):
    allowed, forbidden = MEETINGS[danger]
    assert rules.may_connect(allowed)
    assert not rules.may_connect(forbidden)


def test_take():
    assert rules.stand_to_report(facts(PRIMARY, claim=MirrorClaim.RUNS)) is Stand.TAKES
    assert rules.stand_to_report(facts(PRIMARY, sole=OTHER, claim=MirrorClaim.RUNS)) is Stand.NONE
    assert rules.stand_to_report(facts(BOOTED, claim=MirrorClaim.OWNS)) is Stand.NONE


def test_return():
    assert rules.may_give_up_sole_copy(facts(PAIRED, sole=ME))
    assert not rules.may_give_up_sole_copy(facts(replace(PAIRED, disk=Disk.DISKLESS), sole=ME))
    assert not rules.may_give_up_sole_copy(facts(GOOD, sole=ME))


def test_a_returned_number_is_not_used_again():
    alone = facts(PRIMARY, sole=ME, claim=MirrorClaim.RUNS)
    assert rules.stand_to_report(alone) is Stand.HOLDS
    assert rules.stand_to_report(replace(alone, spent=True)) is Stand.TAKES


def test_promote():
    assert rules.next_promotion_step(facts(PAIRED, claim=MirrorClaim.OWNS)) is MirrorStep.PROMOTE
    assert rules.next_promotion_step(facts(PAIRED, sole=OTHER, claim=MirrorClaim.OWNS)) is None
    named = facts(replace(BOOTED, permit=True), sole=ME, claim=MirrorClaim.OWNS)
    assert rules.next_promotion_step(named) is None
    assert rules.next_promotion_step(replace(named, row=replace(named.row, accepted=True))) is MirrorStep.FORCE


def test_a_copy_is_made_blank_only_beside_a_named_whole_one():
    missing = CopyState("id")
    assert rules.may_blank_copy(facts(missing, sole=OTHER))
    unconfirmed = facts(missing, BOOTED, OTHER)
    assert not rules.may_blank_copy(unconfirmed)
    assert rules.may_blank_copy(replace(unconfirmed, row=replace(unconfirmed.row, accepted=True)))
    assert not rules.may_blank_copy(facts(missing))
    assert not rules.may_blank_copy(facts(missing, DISKLESS, OTHER))
    assert not rules.may_blank_copy(facts(replace(GOOD, serial=2), sole=OTHER))


def test_a_copy_is_kept_apart_only_while_its_host_needs_nothing():
    apart = replace(facts(PAIRED), other_owns=False, other_apart=True)
    assert rules.must_drop_link(apart)
    assert not rules.may_connect(apart)
    assert rules.stand_to_report(apart) is Stand.NONE
    needed = (
        replace(apart, other_owns=True),
        replace(apart, other=CopyReport(PRIMARY)),
        replace(apart, copy=replace(PAIRED, peer_primary=True)),
        replace(apart, copy=SERVED),
        replace(apart, row=replace(ROW, sole=OTHER)),
        replace(apart, other=None),
    )
    assert not any(map(rules.must_drop_link, needed))


def test_a_blank_copy_waits_for_the_reading_of_its_source():
    def allows(check):
        return rules.has_readable_source(replace(EXCLUDED, other=CopyReport(GOOD, source=check)))

    read = SourceCheck(serial=1, retries=0, done=True)
    assert allows(read)
    assert not any(map(allows, (None, replace(read, done=False), replace(read, serial=2), replace(read, unreadable=((0, 1),)))))


def test_only_the_zeros_of_a_new_mirror_are_forced():
    new = replace(facts(replace(GOOD, disk=Disk.INCONSISTENT)), row=replace(ROW, sole=ME, accepted=True))
    assert not rules.must_initialise_alone(new)
    assert rules.must_initialise_alone(replace(new, row=replace(new.row, stage=MirrorStage.CREATING)))


@pytest.mark.parametrize("failing", [False, True])
def test_no_copy_is_given_up_for_a_failing_one(failing):
    source = replace(FROZEN, failing=failing)
    assert rules.may_blank_copy(facts(BOOTED, source, OTHER)) != failing
    assert rules.must_avoid_peer(replace(facts(source), other_apart=True, other_owns=False)) != failing


def test_only_a_primary_with_a_permit_grows_alone():
    extended = replace(PRIMARY, volume_size=ROW.size, permit=True)
    assert rules.must_grow_alone(facts(extended, sole=ME))
    assert not rules.must_grow_alone(facts(extended))
    for other in ({"permit": False}, {"primary": False}, {"peer_primary": True}, {"volume_size": 0}, {"failing": True}):
        assert not rules.must_grow_alone(facts(replace(extended, **other), sole=ME)), other
