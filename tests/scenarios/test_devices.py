"""What the core does about the failed disk of one VM: it restarts that VM elsewhere if that helps, and touches no other."""

import re
from dataclasses import replace

import pytest

from corolistener.core.model.health import StorageFailure
from corolistener.core.protocol.events import StoragesChanged
from corolistener.ids import NodeId, VmName
from corolistener.sim.runs.script import Teller
from corolistener.sim.world.options import STORAGE

SHOWN = StorageFailure("disk vda of a", "it fails", vm=VmName("a"))
STALE = replace(SHOWN, lies_on=STORAGE)


def played(teller: Teller, *lines: str) -> str:
    return "\n".join(each for line in lines for each in teller.play([line], 1))


def failing(failure: StorageFailure) -> Teller:
    """Return a cluster whose node n3 has the VMs a and b, and reports this failure."""
    teller = Teller()
    played(teller, "nodes 3", "vms", "boot", "settle", "vm create a on n3", "vm create b on n3", "settle")
    assert teller.world is not None
    teller.world.post_event(NodeId(3), StoragesChanged((failure,)))
    return teller


def test_a_vm_with_a_stale_file_boots_elsewhere_after_the_limit() -> None:
    teller = failing(STALE)
    assert "vm-moves" not in played(teller, "advance 59s")
    seen = played(teller, "advance 40s", "show vms")
    assert "MigrateVm" not in seen
    assert "a: placed on n1 generation=2; runs on n1" in seen
    assert "b: placed on n3 generation=1; runs on n3" in seen


def test_a_failure_that_is_only_shown_moves_nothing() -> None:
    assert "a: placed on n3 generation=1; runs on n3" in played(failing(SHOWN), "advance 100s", "show vms")


def test_a_failure_that_is_only_shown_does_not_keep_the_vm_from_starting_there() -> None:
    seen = played(failing(SHOWN), "vm crash a on n3", "advance 100s", "show vms")
    assert re.search(r"^a: placed on n3 .*; runs on n3", seen, re.MULTILINE)


@pytest.mark.long
def test_the_vm_stays_while_no_other_node_reaches_its_storage() -> None:
    seen = played(failing(STALE), "fault storage-fails n1", "fault storage-fails n2", "advance 100s", "show vms")
    assert "a: placed on n3 generation=1; runs on n3" in seen
