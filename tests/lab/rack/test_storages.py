"""What a VM lives through on each kind of real storage. The stories of one kind share a rack."""

import time
from collections.abc import Iterator

import pytest

from lab.rack.computer import RING, STORAGE, Computer
from lab.rack.rack import Rack
from lab.rack.storages import KINDS

SERVER_AWAY_S = 120
SWITCH_AWAY_S = 60
PROTOCOLS = ["nfs4", "ceph", "iscsi"]
VARIANTS = [kind for kind in KINDS if kind not in PROTOCOLS]

# pytest keeps the tests of a rack together only if its kind has the same place in each list.
on_each_protocol = pytest.mark.parametrize("founded", PROTOCOLS, indirect=True)
on_each_kind = pytest.mark.parametrize("founded", PROTOCOLS + VARIANTS, indirect=True)


@pytest.fixture(scope="module", params=["nfs4"])
def founded(request: pytest.FixtureRequest) -> Iterator[Rack]:
    with Rack(request.param) as rack:
        rack.found()
        yield rack


@pytest.fixture
def real(founded: Rack) -> Iterator[Rack]:
    """Return the rack. Every story ends with its repair, because only then can a late write land."""
    founded.witness.forget()
    yield founded
    founded.witness.assert_no_step_back()


def fails_over(rack: Rack, lost: Computer, starts: int) -> None:
    """Wait until the guest has booted once more, on another node. Then bring the lost node back."""
    rack.wait_for(lambda: rack.witness.counts.starts > starts, "the guest boots again", every_s=0.1)
    assert rack.wait_for(lambda: rack.holder(lost), "the cluster knows where the VM runs") is not lost
    assert rack.repair() is not lost
    assert rack.witness.counts.starts == starts + 1


def boots(rack: Rack) -> list[int]:
    return [node.boots() for node in rack.nodes]


@on_each_protocol
def test_a_live_migration(real: Rack) -> None:
    source, starts = real.repair(), real.witness.counts.starts
    target = next(node for node in real.nodes if node is not source)
    target.sh(f"corolistener vm migrate web --to {target.name}")
    assert real.settle() is target
    assert target.sh("ps -o user:20= -C qemu-system-x86_64") == "libvirt-qemu"
    assert real.witness.counts.starts == starts


@on_each_protocol
def test_a_node_loses_only_its_storage(real: Rack) -> None:
    lost, starts = real.repair(), real.witness.counts.starts
    lost.cut(STORAGE)
    fails_over(real, lost, starts)


@on_each_kind
def test_a_node_loses_its_power(real: Rack) -> None:
    lost, starts = real.repair(), real.witness.counts.starts
    lost.power_off()
    fails_over(real, lost, starts)


@on_each_kind
def test_a_node_is_cut_from_all_and_returns_after_the_failover(real: Rack) -> None:
    lost, starts = real.repair(), real.witness.counts.starts
    lost.cut(RING, STORAGE)
    fails_over(real, lost, starts)


@pytest.mark.parametrize("founded", ["nfs4", "ceph"], indirect=True)
def test_the_server_is_away_for_two_minutes(real: Rack) -> None:
    holder, starts, booted = real.repair(), real.witness.counts.starts, boots(real)
    real.storage.leave()
    time.sleep(SERVER_AWAY_S)
    real.storage.come_back()
    assert real.repair() is holder
    assert (real.witness.counts.starts, boots(real)) == (starts, booted)


def test_the_switch_reboots(real: Rack) -> None:
    """One switch carries ring and storage. The watchdog's timeout is shorter than its reboot, so it may reset the VM's node."""
    holder, starts, booted = real.repair(), real.witness.counts.starts, boots(real)
    for node in real.nodes:
        node.cut(RING, STORAGE)
    time.sleep(SWITCH_AWAY_S)
    real.repair()
    reset = [node for node, before in zip(real.nodes, booted, strict=True) if node.boots() > before]
    assert reset in ([], [holder])
    assert real.witness.counts.starts == starts + len(reset)
