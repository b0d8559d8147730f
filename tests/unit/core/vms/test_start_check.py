"""Tests the check that decides whether a VM may start on a node, using the cores of a simulated cluster."""

from corolistener.core.machine import Core
from corolistener.core.vms.instance import Operation
from corolistener.core.vms.watchdog_state import DeviceState
from corolistener.ids import Instant, NodeId, VmName
from corolistener.sim.runs.script import Teller

A = VmName("a")


def cluster(*commands: str) -> Teller:
    teller = Teller()
    teller.play(["nodes 3", "vms boots=never watchdog=off", "boot", "settle", *commands])
    return teller


def core(teller: Teller, node: int) -> Core:
    return teller.w.daemons[NodeId(node)].pump.core


def refusal(teller: Teller, node: int, name: str = A, uuid: str = "", sharing: tuple[VmName, ...] = ()) -> str:
    return core(teller, node).reason_not_to_start(VmName(name), Instant(teller.w.clock(NodeId(node))), uuid, sharing)


def until(teller: Teller, so: object, most_ms: int = 60_000) -> None:
    """Advance the simulated time in steps of 1 ms until the condition is true."""
    for _ in range(most_ms):
        if so():  # type: ignore[operator]
            return
        teller.w.pass_time(1)
    raise AssertionError("it never was so")


def test_it_may_be_started_where_it_belongs_and_nowhere_else() -> None:
    teller = cluster("vm create a on n1", "settle")
    assert refusal(teller, 1) == ""
    assert refusal(teller, 2) == "a belongs on n1; `corolistener vm migrate --to NODE a` moves it"
    teller.play(["vm stop a", "advance 5s"])
    assert [refusal(teller, 1), refusal(teller, 3)] == ["", "a belongs on n1; `corolistener vm start --on NODE a` moves it"]


def test_what_nobody_placed_is_not_ours_to_judge_even_without_a_quorum() -> None:
    teller = cluster("vm create a on n1", "settle", "cut n1 | n2 n3", "advance 20s")
    assert refusal(teller, 1, "somebody-elses") == ""
    assert "no lease" in refusal(teller, 1)


def test_a_node_that_was_without_a_lease_waits_until_it_is_admitted() -> None:
    teller = cluster("vm create a on n1", "settle", "cut n1 | n2 n3", "advance 20s", "heal")
    until(teller, lambda: core(teller, 1).state.lease.is_valid(Instant(teller.w.clock(NodeId(1)))))
    assert "has not been readmitted yet" in refusal(teller, 1)
    teller.play(["settle"])
    assert refusal(teller, 1) == ""


def test_while_it_migrates_it_may_only_begin_where_it_goes() -> None:
    teller = cluster("vm create a on n1", "settle", "order n3 move a n2")
    until(teller, lambda: core(teller, 2).state.replica.ledger.moving)
    until(teller, lambda: refusal(teller, 2) == "")
    assert [refusal(teller, 1), refusal(teller, 3)] == ["a is on its way from n1 to n2"] * 2
    teller.play(["settle"])
    assert [refusal(teller, 1), refusal(teller, 2)] == ["a belongs on n2; `corolistener vm migrate --to NODE a` moves it", ""]


def test_one_that_is_stopped_first_begins_nowhere_until_it_has_stopped() -> None:
    teller = cluster("vm create a on n1", "settle", "order n3 move a n2 cold")
    until(teller, lambda: core(teller, 2).state.replica.ledger.moving)
    teller.w.pass_time(200)
    assert "on its way" in refusal(teller, 1)
    assert "on its way" in refusal(teller, 2)


def test_nothing_starts_before_the_watchdog_is_armed() -> None:
    teller = Teller()
    teller.play(["nodes 3", "vms", "boot", "settle", "vm create a on n1", "settle"])
    core(teller, 1).state.watchdog.device = DeviceState.ARMING
    assert refusal(teller, 1) == "the watchdog of this node is not armed yet"


def test_frozen() -> None:
    teller = cluster("vm create a on n1", "settle", "vm start a on n2", "advance 2s")
    assert refusal(teller, 1) == "a is in conflict: it was started by hand on n2"


def test_a_row_that_may_be_forgotten_again_is_none_to_rely_on() -> None:
    """An uncommitted placement blocks new starts, but not a start that began while the placement was still committed."""
    teller = cluster("vm create a on n1", "settle", "vm stop a", "advance 5s", "order n1 start a")
    state = core(teller, 1).state

    def starting() -> bool:
        instance = state.instances.vms.get(A)
        return instance is not None and instance.ticket is not None and instance.operation is Operation.START

    until(teller, starting)
    state.replica.changed[A] = state.replica.version.index + 1
    assert refusal(teller, 1) == ""
    until(teller, lambda: state.instances.vms[A].ticket is None)
    assert "not on the disks of a majority" in refusal(teller, 1)


def test_a_node_that_has_given_it_up_leaves_it_to_the_others() -> None:
    teller = cluster("vm create a nodes=n1 on n1", "settle", "hang n1 vm-start-fails", "vm crash a on n1")
    until(teller, lambda: core(teller, 1).state.instances.vms[A].failures.exhausted)
    assert "stopped retrying a after" in refusal(teller, 1)


def test_a_vm_is_its_uuid_whatever_it_is_called() -> None:
    teller = cluster("vm create a on n1", "settle")
    assert refusal(teller, 1, "renamed", "uuid-of-a") == ""
    assert refusal(teller, 2, "renamed", "uuid-of-a") == "a belongs on n1; `corolistener vm migrate --to NODE a` moves it"
    taken = "another VM of this name is managed by the cluster, with UUID uuid-of-a"
    taken += ": it belongs on n1; undefine or rename the VM that you tried to start"
    assert [refusal(teller, node, A, "uuid-of-another") for node in (1, 2)] == [taken] * 2


def test_a_name_is_free_when_its_vm_is_gone_everywhere() -> None:
    teller = cluster("vm create a on n1", "settle", "vm stop a", "advance 5s")
    assert "another VM of this name" in refusal(teller, 2, A, "uuid-of-another"), "its definition is still on n1"
    teller.play(["identity vm-undefined n1 a", "advance 3s"])
    assert refusal(teller, 2, A, "uuid-of-another") == ""


def test_nobody_writes_to_the_disk_of_a_vm_in_care() -> None:
    teller = cluster("vm create a on n1", "settle")
    assert refusal(teller, 2, "rescue", "uuid-of-rescue", (A,)) == "a disk of it belongs to a, which the cluster manages"
    assert refusal(teller, 1, A, "uuid-of-a", (A,)) == "", "its own disk"
    teller.play(["vm stop a", "advance 5s"])
    assert refusal(teller, 2, "rescue", "uuid-of-rescue", (A,)) == "", "it is shut down, and may be rescued"
