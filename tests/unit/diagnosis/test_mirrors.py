"""The problems of a simulated pair with mirrors, and the mails about them."""

import pytest
from searches.sequences.reader import diagnosis_of

from corolistener.core.model.levels import PROTOCOL
from corolistener.core.operators import mirror_requests
from corolistener.core.placement import inputs
from corolistener.core.protocol.mirrors import MirrorRequest, MirrorVerb
from corolistener.diagnosis.causes import group_by_cause
from corolistener.diagnosis.problems import find_problems
from corolistener.sim.runs.script import Teller
from unit.history.test_alerts import Notified

from .examples import answers, mirror

PAIR = ("nodes 2 device=1", "vms mirrors isolation=10s resync=150s boots=never tolerate=1", "boot", "settle")
WEB = ("mirror n1 create web", "settle", "vm create a on n1 mirrors=web", "settle")


def after(*story):
    teller = Teller()
    teller.play([*PAIR, *WEB, *story])
    return teller


@pytest.mark.parametrize(
    "work", ["mirror n2 create db", "mirror n1 grow web size=2G", "order n1 move a n2 live", f"install {PROTOCOL} n2"]
)
def test_healthy_work_raises_no_alarm(work):
    teller = after(work)
    for _ in range(150):
        teller.w.pass_time(40)
        status = diagnosis_of(teller.w.daemons[1])
        alarms = [each for each in status["problems"] if each["level"] != "note"]
        assert not [each for each in alarms if "mirror" in each["code"] + each["text"] or "room" in each["code"]]
    assert not alarms


@pytest.mark.parametrize(
    ("fault", "cause", "consequences"),
    [
        ("fault mirror-cut n1", "mirror-apart", {"mirror-behind", "failover-blocked"}),
        ("fault mirror-disk-fails n1", "mirror-disk-failed", {"failover-blocked"}),
        ("fault mirror-disk-hangs n2", "mirror-disk-failed", {"storage-failed", "failover-blocked"}),
        ("kill n2", "node-absent", {"mirror-frozen"}),
    ],
)
def test_one_fault_is_one_problem_with_its_consequences(fault, cause, consequences):
    (group,) = group_by_cause(diagnosis_of(after(fault, "advance 15s").w.daemons[1])["problems"])
    assert group.cause["code"] == cause
    assert consequences <= {each["code"] for each in group.consequences}


def test_a_hanging_disk_explains_the_lost_link_before_its_test_has_ended():
    status = diagnosis_of(after("fault mirror-disk-hangs n2", "advance 15s").w.daemons[1])
    status["mirrors"][0]["copies"][1].update(state="behind", failing=False)
    (group,) = group_by_cause(find_problems(status))
    assert group.cause["code"] == "storage-failed"
    assert "mirror-apart" in {each["code"] for each in group.consequences}


def test_a_dead_host_beside_a_third_node_has_each_consequence_once():
    """The next loss would lack both a quorum and a copy."""
    teller = Teller()
    teller.play(["nodes 3", "vms mirrors isolation=10s boots=never"])
    teller.w.vm_world.blind.add(3)
    teller.play(["boot", "advance 5s", "mirror n1 create web", "advance 3s", "vm create a on n1 mirrors=web", "advance 5s"])
    teller.play(["kill n2", "advance 30s"])
    (group,) = group_by_cause(diagnosis_of(teller.w.daemons[1])["problems"])
    assert [each["code"] for each in group.consequences].count("failover-blocked") == 2
    assert list(group.text_lines()).count("- a failover is blocked [failover-blocked]") == 1


def test_a_third_node_that_is_down_is_known_as_no_host_also_after_a_restart():
    teller = Teller()
    teller.play(["nodes 3", "vms mirrors isolation=10s boots=never"])
    teller.w.vm_world.blind.add(3)
    teller.play(["boot", "advance 5s", "kill n3", "advance 10s", "daemon-kill n1", "daemon-start n1", "advance 10s"])
    assert [each["hypervisor"] for each in diagnosis_of(teller.w.daemons[1])["vms"]["nodes"]] == [True, True, False]


def test_refusals_say_that_the_third_node_is_no_host():
    teller = Teller()
    teller.play(["nodes 3", "vms mirrors isolation=10s boots=never"])
    teller.w.vm_world.blind.add(3)
    teller.play(["boot", "advance 5s", "mirror n1 create web", "advance 3s", "vm create a on n1 mirrors=web", "advance 5s"])
    s = teller.w.daemons[1].pump.core.state
    assert inputs.why_vm_does_not_fit(s, s.replica.ledger.placements["a"].vm, 3) == "n3 has no hypervisor, and runs no VMs"
    create = MirrorRequest(MirrorVerb.CREATE, "db", "d" * 16, size=1 << 30, node=3)
    assert mirror_requests.why_would_be_refused(s, create).startswith("n3 runs no VMs, and holds no mirrors")


@pytest.mark.parametrize("delay", ["1s", "4s"])
def test_a_disk_that_fails_in_a_freeze_needs_a_reset(delay):
    """DRBD notices only the earlier failure, when it freezes."""
    failure = ("fault power-off n2", f"advance {delay}", "fault mirror-disk-fails n1", "advance 4s")
    reboot = ("fault-ends power-off n2", "advance 10s")
    remedies = {each["code"]: each["remedy"] for each in diagnosis_of(after(*failure, *reboot).w.daemons[1])["problems"]}
    assert "off n1, and reset it" in remedies["mirror-unusable"]
    assert "mirror-apart" not in remedies


def test_a_guest_without_a_disk_gets_the_test_for_large_frames():
    found = find_problems(answers() | mirror({"state": "failed", "frozen": True}, {}))
    assert "ping -M do" in next(each["remedy"] for each in found if each["code"] == "mirror-frozen")


def test_a_guest_that_waits_for_its_only_disk_has_each_way_out():
    failed = {"state": "failed", "disk": "diskless", "frozen": True, "connected": False}
    stale = {"state": "behind", "disk": "outdated", "connected": False}
    remedies = {each["code"]: each["remedy"] for each in find_problems(answers() | mirror(failed, stale, sole=2))}
    assert "mirror repair web" in remedies["mirror-frozen"]
    for way in ("mirror repair web", "off beta, and reset it", "discard web --on beta", "reset beta before that"):
        assert way in remedies["mirror-unusable"]


def test_a_named_copy_that_cannot_be_compared_waits_for_the_other_disk():
    named = {"state": "unconfirmed", "disk": "consistent", "connected": False}
    failed = {"state": "failed", "disk": "diskless", "connected": False}
    remedies = {each["code"]: each["remedy"] for each in find_problems(answers() | mirror(named, failed, sole=2))}
    assert "discard web --on gamma" in remedies["mirror-unusable"]


def test_fifty_copies_of_a_host_are_one_problem():
    given = answers("mirror-behind")
    assert [each["text"] for each in find_problems(given)] == ["gamma's copy of web is behind: 43 %, 4 minutes left"]
    given["mirrors"] = [given["mirrors"][0] | {"name": f"m{number}"} for number in range(50)]
    (problem,) = find_problems(given)
    assert problem["text"].endswith("m4 and 45 more are behind: the slowest has 43 %, 4 minutes left")


def test_the_network_is_not_blamed_if_the_daemons_keep_the_copies_apart():
    named = {"state": "unconfirmed", "disk": "consistent", "connected": False}
    deposed = {"state": "behind", "frozen": True, "connected": False}
    (group,) = group_by_cause(find_problems(answers() | mirror(named, deposed, sole=2)))
    assert "off gamma, and reset it" in group.cause["remedy"]


def test_a_freeze_that_may_have_outlasted_its_guest_has_a_remedy():
    named = {"state": "unconfirmed", "disk": "consistent", "connected": False}
    demoted = {"state": "behind", "connected": False}
    (group,) = group_by_cause(find_problems(answers() | mirror(named, demoted, sole=2)))
    assert "on gamma says suspended, reboot" in group.cause["remedy"]


def test_a_lost_host_is_one_problem_beside_a_third_node():
    teller = Teller()
    teller.play(["nodes 3", "vms mirrors=n1,n2 boots=never", "boot", "settle", *WEB, "kill n2", "advance 20s"])
    groups = group_by_cause(diagnosis_of(teller.w.daemons[3])["problems"])
    assert [each.cause["code"] for each in groups if each.level != "note"] == ["node-absent"]


@pytest.mark.long
def test_a_lost_host_is_one_mail_and_its_long_resync_is_another(tmp_path):
    cluster = Notified(tmp_path / "store.db", *PAIR, "mirror n1 create db", *WEB)
    assert cluster.run("kill n2", "advance 130s") == ["incident"]
    assert cluster.run("power n2", "advance 150s") == ["incident", "problem"]
    assert cluster.run("advance 120s") == ["incident", "problem", "problem-over"]


@pytest.mark.parametrize(
    ("story", "cause", "words"),
    [
        (["mirror n1 offline web of=n2"], "mirror-kept-apart", "`corolistener mirror repair web` puts it back"),
        (["fault mirror-drops-frames n1", "advance 35s"], "mirror-kept-apart", "n2 (172.31.224.2, eth1, MTU 1500)"),
        (
            ["fault mirror-cut n1", "advance 15s", "fault mirror-bad-sector n1", "mirror n1 discard web of=n2"],
            "mirror-unreadable",
            "--zero-unreadable` on n1",
        ),
    ],
)
def test_hardware_that_fails_by_halves_is_one_problem(story, cause, words):
    (group,) = group_by_cause(diagnosis_of(after(*story, "advance 15s").w.daemons[1])["problems"])
    assert group.cause["code"] == cause
    assert words in group.cause["remedy"]


def test_a_slow_copy_is_taken_offline_only_beside_a_better_one():
    def remedy(slow, other):
        found = find_problems(answers() | mirror({"write_ms": 3000} | slow, other))
        return next(each["remedy"] for each in found if each["code"] == "mirror-disk-slow")

    assert "meanwhile, `corolistener mirror offline web --on beta`" in remedy({}, {})
    assert "migrate its VM to gamma; then" in remedy({"primary": True}, {})
    assert "offline" not in remedy({}, {"write_ms": 900}) + remedy({}, {"state": "behind"})


def test_no_remedy_relies_on_a_disk_that_fails_its_test():
    teller = after("fault power-off n1", "advance 8s", "fault mirror-disk-fails n2", "advance 30s")
    remedies = {each["code"]: each["remedy"] for each in diagnosis_of(teller.w.daemons[2])["problems"]}
    assert remedies["mirror-unusable"] == "bring n1 back"
