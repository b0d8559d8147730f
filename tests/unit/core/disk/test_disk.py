"""The heartbeat disk: what no story shows. The stories are in tests/scenarios/disk."""

import copy
from dataclasses import replace

from corolistener.cli import status as status_verb
from corolistener.core.disk import beats, paths
from corolistener.core.membership.lease import Lease
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import DiskReport
from corolistener.diagnosis.problems import find_problems
from corolistener.sim.machine.shared_disk import SharedDisk
from corolistener.sim.runs.script import Teller
from corolistener.text import render


def played(commands, nodes="nodes 3 disk", on="n3"):
    teller = Teller()
    teller.play([nodes, "vms watchdog=off", "boot", f"at 3000ms vm-created {on} a", "until 5000ms", *commands.split("; ")])
    return teller


def state(teller, node):
    return teller.w.daemons[node].pump.core.state


def frame(teller, node):
    return teller.w.daemons[node].pump.core.status(teller.w.clock(node))


def lines(teller, node):
    told = frame(teller, node)
    found = [each["text"] for each in find_problems(told) if "disk" in each["text"]]
    return [text for label, text in status_verb.internal_facts(told | {"problems": []}) if label == "disk"] + found


def test_a_heartbeat_from_before_the_promise_gives_no_lease():
    class Always:
        def is_reached_by(self, nodes):
            return True

    lease = Lease(5000)
    count = lease.take_due_heartbeat(1000, 500)
    lease.void_sent_heartbeats(1100)
    lease.on_own_heartbeat(count)
    lease.renew_if_confirmed(1200, 1, Always(), 5000)
    assert lease.ends is None
    lease.on_own_heartbeat(lease.take_due_heartbeat(1500, 500))
    lease.renew_if_confirmed(1510, 1, Always(), 5000)
    assert lease.ends == 6500


def test_a_node_is_bound_until_it_is_admitted():
    teller = played("advance 1s")
    assert not beats.may_have_promised(state(teller, 3))
    teller.play(["cut n3", "advance 5s", "fault disk-cut n3", "daemon-kill n3", "daemon-start n3", "advance 1s"])
    assert beats.may_have_promised(state(teller, 3)), "it cannot read its cell"
    teller.play(["fault-ends disk-cut n3", "advance 2s"])
    assert beats.may_have_promised(state(teller, 3)), "its cell has the promise"
    teller.play(["heal", "settle"])
    assert not beats.may_have_promised(state(teller, 3))
    assert not teller.w.shared_disk.content.read().mail


def test_a_joining_node_logs_no_lost_disk_while_it_awaits_the_ledger():
    s = state(played("advance 1s"), 3)
    s.replica.blank = True
    own = s.disk.writing

    def codes_after_failure(cell):
        s.disk.writing = cell
        beats.on_beat_finished(s, 0, Outcome(Result.FAILED, "it is refused"), s.disk.began)
        return [each.code for each in s.out.take_actions()]

    assert codes_after_failure(replace(own, cluster="")) == []
    assert s.disk.why == "it is refused"
    assert codes_after_failure(own) == [NoteCode.DISK_LOST]
    assert codes_after_failure(own) == []


def test_a_path_is_lost_alone_only_after_stale_ms_in_which_others_had_one():
    def alone():
        return {
            (at, of)
            for at in (1, 3)
            for of in (1, 2, 3)
            if paths.has_lost_disk_alone(state(teller, at), of, teller.w.clock(at))
        }

    teller = played("fault disk-cut n1 all; advance 12s")
    assert not alone()
    teller.play(["fault-ends disk-cut n1", "fault disk-cut n3", "advance 8s"])
    assert not alone()
    teller.play(["advance 3s"])
    assert alone() == {(1, 3), (3, 3)}


def test_status_names_both_channels():
    teller = played("advance 1s")
    assert lines(teller, 1) == ["the heartbeats of 3 of 3 nodes move"]
    teller.play(["hang n3 vm-suspend", "cut n3", "fault disk-cut n2", "advance 5s"])
    _, lost, without_path = lines(teller, 1)
    assert (lost.startswith("n3 is lost"), render.ON_DISK["runs-vms"] in lost) == (True, True)
    assert without_path == "n2 has no heartbeat on the disk: it cannot use the disk"
    assert lines(teller, 2)[1] == "n2 cannot use the heartbeat disk: Input/output error"
    teller.play(["works n3 vm-suspend", "advance 2s"])
    assert frame(teller, 1)["nodes"][2]["disk"] == "released"
    teller.play(["kill n3", "advance 11s"])
    assert frame(teller, 1)["nodes"][2]["disk"] == "still"


def test_without_a_disk_nothing_is_sent_or_shown():
    teller = played("cut n3; advance 5s", "nodes 3")
    assert DiskReport not in teller.w.sent
    assert not lines(teller, 1)


def test_a_node_that_notices_an_outage_first_has_not_lost_the_disk_alone():
    teller = played("fault disk-cut n3; fault disk-hangs n1; fault disk-hangs n2")
    for _ in range(100):
        teller.play(["advance 200ms"])
        assert not paths.has_lost_disk_alone(state(teller, 3), 3, teller.w.clock(3))
    assert not any(state(teller, 3).disk.works.values())


def test_a_file_is_never_lost_alone(monkeypatch):
    """Its share has a test of its own. A node of release 0.2.0, which opens no file, goes by `works` too."""
    read = SharedDisk.read
    monkeypatch.setattr(SharedDisk, "read", lambda self: replace(read(self), file=True))
    teller = played("fault disk-cut n3; advance 30s")
    assert not any(paths.has_lost_disk_alone(state(teller, at), 3, teller.w.clock(at)) for at in (1, 3))
    assert not any(each.works for each in state(teller, 3).disk.reports.values())
    assert lines(teller, 1) == [
        "the heartbeats of 2 of 3 nodes move",
        "n3 has no heartbeat on the disk: it cannot use the disk",
    ]


def test_every_node_shows_a_slow_path():
    teller = played("fault disk-slow n2 7000; advance 20s")
    assert frame(teller, 1)["health"]["slow"] == [{"node": 2, "storage": "the heartbeat disk"}]
    assert frame(teller, 2)["nodes"][1]["disk_beat_ms"] >= 7000


def test_the_loser_does_not_win_on_a_backup_that_lacks_the_mark():
    teller = played("advance 3s", "nodes 2 device=1 disk arbiter lease_ms=7130", on="n1")
    content = teller.w.shared_disk.content
    backup = copy.deepcopy(content.slots)
    assert "n1 arbiter-won without=2" in teller.play(["cut n2", "advance 8s", "fault disk-cut n1"])
    content.slots = backup
    teller.play(["advance 6s"])
    assert state(teller, 2).arbiter.refusal == "the disk does not say whether n1 went on alone"
