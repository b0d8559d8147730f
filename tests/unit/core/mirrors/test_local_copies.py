"""The guards about mirrors that need a whole node, in a simulated pair."""

from dataclasses import replace

import pytest

from corolistener.core.mirrors import local_copies
from corolistener.core.model.mirrors import Disk, Link, MirrorStage
from corolistener.core.protocol.mirrors import MirrorStep
from corolistener.core.vms import mirror_access
from corolistener.sim.runs.script import Teller
from corolistener.sim.world.mirrors import Writer

PAIR = ("nodes 2 device=1", "vms mirrors", "boot", "settle", "mirror n1 create web", "advance 4s")
VM = ("vm create a on n1 mirrors=web", "advance 3s")


class Pair:
    """`state` is that of n1, which owns the mirror."""

    def __init__(self, *commands):
        self.teller = Teller()
        self.teller.play([*PAIR, *commands])
        self.state = self.teller.w.daemons[1].pump.core.state
        (self.copy,) = self.state.mirrors.copies.values()

    def lists(self, **fields):
        self.state.mirrors.copies[self.copy.id] = replace(self.copy, **fields)

    def steps(self, lease_left_ms=1):
        """Return the steps that n1 begins if none is under way."""
        self.state.mirrors.tending.clear()
        local_copies.start_due_steps(
            self.state, local_copies.Uses(set(), set(), host_stops=False), self.state.lease.ends - lease_left_ms
        )
        return [each.step for each in self.state.mirrors.tending[self.copy.id].asked.values()]


@pytest.fixture(scope="module")
def pair():
    return Pair(*VM)


def test_a_promotion_needs_a_lease(pair):
    pair.lists(primary=False, published=False)
    assert pair.steps() == [MirrorStep.PROMOTE]
    assert pair.steps(lease_left_ms=0) == []


def test_a_disk_that_has_failed_in_a_freeze_gets_no_permit():
    named = Pair("fault mirror-cut n1", "advance 6s")
    named.lists(permit=False, awaits_handler=True)
    assert MirrorStep.PERMIT in named.steps()
    named.lists(permit=False, awaits_handler=True, disk=Disk.DISKLESS)
    assert MirrorStep.PERMIT not in named.steps()


def test_a_mirror_that_is_being_removed_gets_no_permit():
    named = Pair("fault mirror-cut n1", "advance 6s")
    rows = named.state.mirrors.rows
    rows["web"] = replace(rows["web"], stage=MirrorStage.REMOVING)
    named.lists(permit=False)
    assert named.steps() == [MirrorStep.FORBID, MirrorStep.DELETE]


def test_a_named_host_without_a_disk_stops_waiting_for_its_peer():
    named = Pair("fault mirror-cut n1", "advance 6s")
    named.lists(disk=Disk.DISKLESS)
    local_copies.start_due_steps(named.state, local_copies.Uses({"web"}, {"web"}, host_stops=False), named.state.lease.ends - 1)
    assert named.state.mirrors.tending[named.copy.id].is_doing(MirrorStep.DISCONNECT)


def test_only_an_operators_attach_accepts_a_failed_source():
    pair = Pair()
    pair.lists(disk=Disk.DISKLESS, link=Link.ALONE, primary=False)
    assert pair.steps() == [MirrorStep.ATTACH]
    memory = pair.state.mirrors.tending[pair.copy.id]
    assert not memory.asked.pop("mirror").repairs
    memory.attached = (1, 0)
    row = pair.state.mirrors.rows["web"]
    pair.state.mirrors.rows["web"] = replace(row, sides=row.sides_with(1, replace(row.side_of(1), repairs=1)))
    local_copies.start_due_steps(pair.state, local_copies.Uses(set(), set(), host_stops=False), pair.state.lease.ends - 1)
    assert memory.asked["mirror"].repairs


def test_a_copy_whose_number_is_returned_does_not_attach_as_the_named_one():
    named = Pair("fault mirror-cut n1", "advance 6s")
    named.lists(disk=Disk.DOWN, link=Link.ALONE, primary=False)
    named.steps()
    memory = named.state.mirrors.tending[named.copy.id]
    assert memory.asked.pop("mirror").mirror.sole == 1
    memory.spent = named.state.mirrors.rows["web"].number
    local_copies.start_due_steps(named.state, local_copies.Uses(set(), set(), host_stops=False), named.state.lease.ends - 1)
    assert not memory.asked["mirror"].mirror.sole


def test_no_vm_starts_beside_a_consistent_peer(pair):
    placed = pair.state.replica.ledger.placements["a"]
    pair.lists(peer_disk=Disk.INCONSISTENT)
    assert not mirror_access.why_mirrors_not_ready(pair.state, placed)
    pair.lists(peer_disk=Disk.CONSISTENT)
    assert mirror_access.why_mirrors_not_ready(pair.state, placed)


@pytest.mark.parametrize(
    ("fields", "drops"),
    [
        pytest.param({}, True, id="whole"),
        pytest.param({"link": Link.WAITING, "peer_disk": Disk.UNKNOWN}, True, id="waiting"),
        pytest.param({"peer_disk": Disk.INCONSISTENT}, False, id="source"),
        pytest.param({"disk": Disk.INCONSISTENT}, False, id="target"),
        pytest.param({"peer_primary": True}, False, id="migrating"),
    ],
)
def test_a_link_to_an_old_address_is_dropped_unless_it_is_needed(pair, fields, drops):
    pair.lists(**fields)
    assert MirrorStep.DISCONNECT not in pair.steps()
    pair.lists(route="an old one", **fields)
    assert (MirrorStep.DISCONNECT in pair.steps()) == drops


def test_a_vm_that_shares_its_mirror_is_not_migrated():
    pair = Pair(*VM, "vm create b on n1 mirrors=web")
    simulated = pair.teller.vm_world.mirrors
    for instance in simulated.hypervisors[1].instances.values():  # they only read: the checker allows no second writer
        simulated.writers.setdefault((instance, simulated.find_by_name("web")), Writer()).next_at = 1 << 40
    refused = "\n".join(pair.teller.play(["advance 2s", "order n1 move a n2 live", "advance 15s"]))
    assert "it shares a mirror with b" in refused
    assert "MigrateVm" not in refused
    assert "n1 MigrateVm(a, to=n2)" in pair.teller.play(["order n1 stop b", "settle", "order n1 move a n2 live", "advance 2s"])


def test_a_disk_that_is_being_attached_is_not_reported_as_failed():
    pair = Pair()
    pair.lists(disk=Disk.DISKLESS, link=Link.ALONE, primary=False)
    assert pair.steps() == [MirrorStep.ATTACH]
    assert [each.state.disk for each in pair.state.mirrors.told.copies] == [Disk.UNKNOWN]


def test_a_disk_that_fails_its_test_gets_no_permit():
    named = Pair("fault mirror-cut n1", "advance 6s")
    named.lists(permit=False, awaits_handler=True, failing=True)
    assert MirrorStep.PERMIT not in named.steps()


def test_a_disk_that_fails_its_test_gets_the_row_only_when_it_works_again():
    frozen = Pair(*VM, "kill n2", "advance 8s", "fault mirror-disk-fails n1", "advance 40s")
    assert frozen.copy.failing
    assert not frozen.state.mirrors.rows["web"].sole
    frozen.teller.play(["fault-ends mirror-disk-fails n1", "advance 2s"])
    assert frozen.state.mirrors.copies[frozen.copy.id].writable


def test_no_vm_fails_over_to_a_disk_that_fails_its_test():
    ended = Pair(*VM, "fault port-down n1", "advance 8s", "fault mirror-disk-fails n2", "advance 40s")
    survivor = ended.teller.w.daemons[2].pump.core.state
    assert survivor.replica.ledger.proof_about(1)
    assert survivor.replica.ledger.placements["a"].node == 1
    assert not survivor.mirrors.rows["web"].sole
