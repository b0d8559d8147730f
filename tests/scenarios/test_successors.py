"""The ledger's rows about a removed node do not reach a new node with its id.

After a removal by `config push`, the maintenance, the drills' results and the id are kept for the node's return, and no fence
agent is edited.
"""

import pytest

from corolistener.core.fencing import drill_results
from corolistener.core.model.databases import Server, Stream
from corolistener.core.model.edits import AddNode
from corolistener.core.protocol.requests import DrillRequest
from corolistener.ids import NodeId
from corolistener.sim.runs.script import Teller
from corolistener.sim.world.databases import Databases


def test_maintenance_and_drills_end_with_a_node_that_has_a_stopped_vm():
    teller = Teller()
    teller.play(["nodes 3", "vms watchdog=10s", "boot", "advance 5s", "vm create a on n3", "advance 3s"])
    teller.play(["order n1 stop a", "advance 5s", "order n1 maintenance n3"])
    teller.vm_world.request(1, DrillRequest(3, "agent", passed=True))
    teller.play(["advance 1s", "kill n3", "advance 30s"])
    ledger = teller.vm_world.newest()
    assert ledger.maintenance
    assert drill_results.last_results(ledger)

    teller.play(["remove n1 n3", "advance 5s"])
    ledger = teller.vm_world.newest()
    assert ledger.placements["a"].node != 3
    assert not ledger.maintenance
    assert not drill_results.last_results(ledger)


def listed(teller: Teller) -> list[int]:
    return [entry.id for entry in teller.w.daemons[1].pump.core.state.in_force.nodes]


@pytest.mark.parametrize(("rule", "node"), [("nodes=n2,n3", 4), ("prefer=n3:5", 4), ("", 3)])
def test_a_new_node_gets_no_id_that_a_vm_names(rule: str, node: int) -> None:
    teller = Teller()
    teller.play(["nodes 3", "vms watchdog=10s", "boot", "advance 5s", f"vm create a on n2 {rule}", "advance 3s"])
    teller.play(["kill n3", "advance 30s", "remove n1 n3", "advance 5s", "add n1 10.0.0.9", "advance 5s"])
    assert listed(teller) == [1, 2, node]


def test_a_vm_that_waits_for_a_removed_node_does_not_keep_its_successor_out() -> None:
    teller = Teller()
    teller.play(["nodes 2 device=1", "vms watchdog=10s boots=never", "boot", "advance 15s", "vm create a on n2 nodes=n2"])
    teller.play(["advance 3s", "kill n2", "advance 60s", "remove n1 n2", "advance 15s"])
    teller.play(["add n1 10.0.0.9", "advance 5s"])
    assert listed(teller) == [1, 3], "the VM's rule names the id 2"


@pytest.mark.long
def test_a_removed_node_for_which_a_vm_waits_has_no_vote():
    teller = Teller()
    teller.play(["nodes 4", "vms watchdog=10s boots=never", "boot", "advance 5s", "vm create a on n4 nodes=n4", "advance 3s"])
    for node in ("n2", "n4"):
        teller.play([f"kill {node}", "advance 30s", f"remove n1 {node}", "advance 15s"])
    assert "answers at last: ok version=4 votes=2 needed=2" in "".join(teller.play(["add n1 10.0.0.9", "advance 5s"]))


@pytest.mark.parametrize("stopped_vm", [[], ["vm create a on n3", "advance 3s", "order n1 stop a", "advance 5s"]])
def test_a_node_that_is_unlisted_for_a_new_address_keeps_its_failed_drill(stopped_vm: list[str]) -> None:
    teller = Teller()
    teller.play(["nodes 3", "vms watchdog=10s", "boot", "advance 5s", *stopped_vm, "order n1 maintenance n3"])
    teller.vm_world.request(1, DrillRequest(3, "watchdog", text="it was not reset"))
    teller.play(["advance 1s", "daemon-stop n3", "advance 5s", "kill n3", "advance 30s", "push n1 without=n3", "advance 5s"])
    assert listed(teller) == [1, 2]
    teller.play(["revert n1 1", "advance 5s"])
    assert listed(teller) == [1, 2, 3]
    assert drill_results.has_failed(teller.vm_world.newest(), 3, "watchdog")
    assert 3 in teller.vm_world.newest().maintenance

    teller.play(["push n1 without=n3", "advance 5s", "add n1 10.0.0.9", "advance 5s"])
    assert listed(teller) == [1, 2, 3 if stopped_vm else 4]


@pytest.mark.parametrize(("catching_up", "promoted"), [([], False), (["fault-ends server-cut n2", "advance 20s"], True)])
def test_a_removed_standby_counts_until_another_has_its_rows(catching_up: list[str], promoted: bool) -> None:
    """n3 alone has confirmed the last commits. n4 has no database."""
    teller = Teller()
    teller.play(["nodes 4 replication=on,on,on,off database postgresql commits=1", "vms watchdog=off agents boots=never"])
    teller.play(["boot", "advance 20s", "fault server-cut n2", "fault server-cut n4", "advance 3s", "kill n3", "advance 8s"])
    teller.play(["remove n1 n3", "advance 12s", *catching_up])
    assert listed(teller) == [1, 2, 4]
    told = "".join(teller.play(["kill n1", "advance 40s"]))
    assert teller.w.machines[2].primary is promoted
    assert promoted or "confirmed rows may exist only on" in told


def stream_from_n1(monkeypatch, stream):
    reported = Databases._build_server_report

    def with_stream(self: Databases, node: NodeId) -> Server:
        server = reported(self, node)
        return server._replace(streams=(*server.streams, Stream(stream))) if node == 1 else server

    monkeypatch.setattr(Databases, "_build_server_report", with_stream)


@pytest.mark.long
@pytest.mark.parametrize(("stream", "gap_s", "promoted"), [("pg_receivewal", 0, True), ("n3", 0, False), ("n3", 20, False)])
def test_only_its_own_stream_keeps_a_removed_standby(monkeypatch, stream, gap_s, promoted):
    """n4 has no database. A backup streams for ever, and the server of a removed node may. The gap is asynchronous."""
    reported = Databases._build_server_report
    stream_from_n1(monkeypatch, stream)
    teller = Teller()
    teller.play(["nodes 4 replication=on,on,on,off database postgresql commits=1", "vms watchdog=off agents boots=never"])
    teller.play(["boot", "advance 20s", "fault server-cut n4", "kill n3", "advance 3s", "remove n1 n3", "advance 60s"])
    assert listed(teller) == [1, 2, 4]
    with monkeypatch.context() as gap:
        gap.setattr(Databases, "_build_server_report", lambda *arguments: reported(*arguments)._replace(sync=0))
        teller.play([f"advance {gap_s}s", "fault daemon-restarted n1 500 0", "advance 5s"] if gap_s else [])
    teller.play(["advance 10s", "kill n1", "advance 40s"])
    assert teller.w.machines[2].primary is promoted


@pytest.mark.long
@pytest.mark.parametrize(("stream", "promoted"), [("pg_receivewal", True), ("n3", False)])
def test_a_removed_standby_counts_beside_the_new_node_with_its_id(monkeypatch, stream, promoted):
    """n4 and n5 have no database. The new node has not joined yet."""
    stream_from_n1(monkeypatch, stream)
    teller = Teller()
    teller.play(["nodes 5 replication=on,on,on,off,off database postgresql commits=1", "vms watchdog=off agents boots=never"])
    teller.play(["boot", "advance 20s", "fault server-cut n4", "fault server-cut n5", "kill n3", "advance 3s"])
    teller.play(["remove n1 n3", "advance 60s"])
    teller.w.ask(NodeId(1), AddNode("10.0.0.9", name="fresh", replication=True))
    teller.play(["advance 40s"])
    assert sorted(listed(teller)) == [1, 2, 3, 4, 5]
    told = "".join(teller.play(["kill n1", "advance 40s"]))
    assert teller.w.machines[2].primary is promoted
    assert promoted or "confirmed rows may exist only on n1, n3" in told
