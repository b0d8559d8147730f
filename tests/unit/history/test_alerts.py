"""Who sends which notification, and when: history/alerts and history/outbox on the daemons of a simulated cluster."""

from bisect import bisect
from collections import deque
from itertools import pairwise
from types import SimpleNamespace

import msgspec
import pytest
from searches.sequences.reader import diagnosis_of

from corolistener.cli.notify import texts
from corolistener.core.model.levels import PROTOCOL
from corolistener.daemon.programs.notifications import Notifications
from corolistener.diagnosis.debounce import Key, Lasting, poll_interval_ms
from corolistener.diagnosis.digest import with_fallback_text
from corolistener.diagnosis.problems import find_problems
from corolistener.diagnosis.rule import RULES
from corolistener.history import outbox
from corolistener.history.alerts import Alerts
from corolistener.history.memory import Findings, Memory
from corolistener.wire import notices
from corolistener.wire.notices import Job, Outcome
from unit.daemon.chronicled import Chronicled
from unit.diagnosis.examples import DUTY, answers

DELAY_MS = 60_000
SMALL = ("nodes 3", "vms boots=never watchdog=off agents memory=16G", "boot", "settle", "vm create web on n1", "settle")


class Member:
    """Does for a simulated daemon what daemon/programs/notifications does for a real one."""

    def __init__(self, scribe, kept):
        self.daemon, self.me, self.group = scribe.daemon, scribe.daemon.config.me, set()
        self.alerts = Alerts(scribe.core, scribe.findings, self.daemon.now(), kept.ended)
        self.outbox = outbox.Outbox(self.me, "c", str(id(self)), kept)
        self.lasting = Lasting(scribe.findings, self.daemon.now(), kept.witnessed)
        self.looked_at = self.daemon.now()

    def tick(self):
        now = self.daemon.now()
        if now >= self.looked_at + poll_interval_ms(DELAY_MS):
            self.looked_at = now
            self.lasting.on_diagnosis(diagnosis_of(self.daemon), now, DELAY_MS)
        return self.outbox.claim_due_topics(
            self.alerts.update_due_subjects(now, DELAY_MS) | self.lasting.due, now, DELAY_MS, self.lasting.explained
        )


class Notified(Chronicled):
    """The daemons of one ring are a group. `answer(node)` is the outcome of an attempt; None if the attempt hangs."""

    def __init__(self, store, *begin, channel="mail"):
        self.channel = channel
        self.members, self.kept, self.attempts, self.sent = {}, {}, [], []
        self.answer, self.without = lambda node: Outcome(True), set()
        super().__init__(store, *begin)
        self._tick()
        self.run("advance 3s")

    def run(self, *commands):
        self.teller.play(list(commands))
        return sorted(job.topic for _, _, job in self.sent)

    def unaided(self):
        """Return the last message, as it is written if neither the daemon nor a store answers."""
        _, node, job = self.sent[-1]
        scribe, member = next(each for each in self.members.items() if each[1].me == node)
        return texts.build_message(
            with_fallback_text(job, member.lasting, scribe.findings, {}, member.daemon.now()), "/nonexistent"
        )

    def _tick(self):
        for scribe in self.scribes:
            me = scribe.daemon.config.me
            if scribe not in self.members and scribe.daemon.alive and me not in self.without:
                self.members[scribe] = Member(scribe, outbox.load_kept_state(self.kept.get(me, {}), 0))
        alive, queue = [each for each in self.members.values() if each.daemon.alive], deque()
        for each in alive:
            each.outbox.configure_channels([self.channel], each.alerts.ended)
            old, each.group = each.group, {it for it in alive if it.daemon.pump.core.ring == each.daemon.pump.core.ring}
            if old != each.group:
                joined = {it.me for it in each.group - old} if old else {each.me}
                queue += (
                    (each, it) for it in each.outbox.on_group_changed({it.me for it in each.group}, joined, each.daemon.now())
                )
            queue += ((each, it) for it in each.tick())
        while queue:
            queue += self._do(*queue.popleft())
        for each in alive:
            self.kept[each.me] = msgspec.to_builtins(each.outbox.state_to_keep(each.alerts.ended))
        self.teller.w.heap.after(1000, self._tick)

    def _do(self, member, it):
        if not isinstance(it, Job):
            it = notices.decode(notices.encode(it))
            return [(each, new) for each in member.group for new in each.outbox.on_notice(member.me, it, each.daemon.now())]
        self.attempts.append(attempt := (self.teller.w.heap.now, member.me, it))
        if (outcome := self.answer(member.me)) is None:
            return []
        self.sent += [attempt] * outcome.delivered
        return [(member, member.outbox.on_job_finished(it, outcome, member.daemon.now()))]


@pytest.fixture
def cluster(tmp_path):
    return Notified(tmp_path / "store.db", *SMALL)


def restarts(*nodes):
    return [each for node in nodes for each in (f"install {PROTOCOL} n{node}", "advance 5s")]


@pytest.mark.long
def test_a_failover_is_one_message_whoever_restarts_or_returns(cluster):
    assert cluster.run("kill n1", "advance 40s") == ["incident"]
    assert "loss of node 1; over" in cluster.unaided().subject
    assert cluster.run("power n1", "advance 20s", *restarts(1, 2, 3), "advance 90s") == ["incident"]


@pytest.mark.long
def test_a_vm_that_waits_for_a_proof_is_no_second_mail(cluster):
    assert cluster.run("advance 20s", "agent n1 fails", "kill n1", "advance 160s") == ["incident-open"]
    assert cluster.run("fence --confirm n1 at n2", "advance 100s") == ["incident", "incident-open"]


@pytest.mark.long
def test_a_vm_that_still_waits_after_the_proof_is_mailed(cluster):
    cluster.run("vm create a on n2 memory=10G", "vm create b on n3 memory=10G", "vm create big on n1 memory=10G", "settle")
    assert "vms-wait" not in cluster.run("advance 20s", "agent n1 fails", "kill n1", "advance 100s")
    cluster.run("fence --confirm n1 at n2", "advance 90s")
    assert [job.subjects for _, _, job in cluster.sent if job.topic == "vms-wait"] == [("big",)]


@pytest.mark.long
def test_a_dead_nas_is_one_mail_and_an_independent_problem_is_another(cluster):
    assert cluster.run(*(f"fault storage-hangs n{node}" for node in (1, 2, 3)), "advance 200s") == ["incident-open"]
    assert cluster.run("fault read-only n3", "advance 120s") == ["incident-open", "problem"]


@pytest.mark.long
def test_a_webhook_gets_an_incident_without_an_end_within_the_delay_and_also_its_vm(tmp_path):
    cluster = Notified(tmp_path / "store.db", *SMALL, channel="webhook")
    assert cluster.run("advance 20s", "agent n1 fails", "kill n1", "advance 55s") == []
    assert cluster.run("advance 15s") == ["incident-open", "vms-wait"]
    cluster.kept.pop(3)  # a daemon without a record learns from the others
    assert cluster.run(*restarts(3), "advance 700s") == ["incident-open", "vms-wait"]
    assert cluster.run("fence --confirm n1 at n2", "advance 20s") == ["incident", "incident-open", "vms-wait"]


def test_another_node_sends_with_the_same_id_if_the_sender_dies(tmp_path):
    cluster = Notified(tmp_path / "store.db", "nodes 5", *SMALL[1:])
    cluster.answer = lambda node: None
    cluster.run("kill n5", "advance 30s")
    ((_, sender, job),) = cluster.attempts
    cluster.answer = lambda node: Outcome(True)
    cluster.run(f"kill n{sender}", "advance 10s")
    assert cluster.sent[0][1] != sender
    assert cluster.sent[0][2] == job


def test_an_unsent_incident_outlives_a_restart_of_all_daemons(cluster):
    cluster.answer = lambda node: Outcome(False, "refused")
    assert cluster.run("kill n3", "advance 30s", *restarts(1, 2)) == []
    cluster.answer = lambda node: Outcome(True)
    assert cluster.run("advance 90s") == ["incident"]


def test_a_node_that_can_deliver_gets_its_turn(cluster):
    cluster.answer = lambda node: Outcome(node == 2, "" if node == 2 else "refused")
    assert cluster.run("kill n3", "advance 30s") == ["incident"]
    assert [node for _, node, _ in cluster.attempts] == [1, 2]
    assert not any(each.outbox.failures for each in cluster.members.values())


@pytest.mark.long
def test_a_node_that_is_cut_off_reports_that_and_not_the_incident(cluster):
    assert cluster.run("agent n3 fails", "cut n3", "advance 80s") == ["incident", "no-quorum"]
    assert cluster.sent[1][1] == 3
    cluster.without = {1, 2}  # their next daemons cannot say what was sent
    assert cluster.run(*restarts(1, 2), "heal", "advance 80s") == ["incident", "no-quorum"]
    cluster.run("cut n3", "advance 80s")
    assert len({job.id for _, _, job in cluster.sent if job.topic == "no-quorum"}) == 2


@pytest.mark.long
def test_nodes_without_a_quorum_send_one_message_together(tmp_path):
    cluster = Notified(tmp_path / "store.db", "nodes 5", *SMALL[1:])
    assert cluster.run("kill n1 n2 n3", "advance 150s") == ["no-quorum"]


@pytest.mark.long
def test_a_planned_reboot_shutdown_and_slow_cold_start_are_no_alarm(cluster):
    assert cluster.run("daemon-stop n1", "advance 20s", "kill n1", "advance 120s", "power n1", "advance 30s") == []
    stops = [each for node in (1, 2, 3) for each in (f"daemon-stop n{node}", "advance 10s", f"kill n{node}", "advance 10s")]
    assert cluster.run(*stops, "power n3", "advance 150s", "power n2", "advance 20s", "power n1", "advance 90s") == []


@pytest.mark.long
def test_a_loss_of_all_power_is_reported_and_so_is_a_start_that_finds_no_quorum(cluster):
    assert cluster.run("advance 15s", "kill n1 n2 n3", "power n1", "advance 590s") == []
    assert cluster.run("advance 20s") == ["no-quorum"]
    assert cluster.run("power n2", "power n3", "advance 50s") == ["incident", "no-quorum"]


def test_the_others_report_for_a_master_of_an_earlier_release(cluster):
    cluster.without = {1}
    assert cluster.run("install 10 n1", "settle", "kill n3", "advance 30s") == ["incident"]
    assert cluster.sent[0][1] == 2


@pytest.mark.long
def test_broken_replication_is_reported_once(tmp_path):
    cluster = Notified(tmp_path / "store.db", "nodes 3 database postgresql commits=0", SMALL[1], "boot", "advance 20s")
    assert cluster.run("fault server-cut n3", "advance 20s", "fault-ends server-cut n3", "advance 70s") == []
    assert cluster.run("fault server-cut n3", "advance 150s") == ["replication"]
    assert cluster.sent[0][2].subjects == ("3",)
    assert cluster.run("fault-ends server-cut n3", "advance 120s") == ["problem-over", "replication"]


@pytest.mark.long
def test_a_lasting_problem_and_its_end_are_sent_once_whoever_restarts(cluster):
    assert cluster.run("disarm n1 cables", "advance 40s", "arm n1", "advance 70s") == []
    assert cluster.run("disarm n1 cables", "advance 90s") == ["problem"]
    assert cluster.sent[0][2].subjects == ("disarmed",)
    assert cluster.run(*restarts(1, 2, 3), "advance 120s") == ["problem"]
    assert cluster.run("arm n1", *restarts(1, 2, 3), "advance 180s") == ["problem", "problem-over"]
    assert cluster.run("disarm n1 cables", "advance 90s") == ["problem", "problem", "problem-over"]


@pytest.mark.long
def test_two_read_only_slaves_are_one_message(cluster):
    assert cluster.run("fault read-only n2", "fault read-only n3", "advance 200s") == ["problem"]
    assert {"state-disk-failed 2 n2", "state-disk-failed 3 n3"} <= set(cluster.sent[0][2].subjects)
    assert "n2 cannot write" in cluster.unaided().subject
    assert "free up space" in cluster.unaided().body


@pytest.mark.long
@pytest.mark.parametrize(("fault", "code"), [("hypervisor-stopped", "node-takes-no-vms"), ("disk-cut", "heartbeat-disk-lost")])
def test_a_fault_on_both_nodes_of_a_pair_is_sent_once_for_each(tmp_path, fault, code):
    cluster = Notified(tmp_path / "store.db", "nodes 2 device=1 disk arbiter lease_ms=7130", *SMALL[1:])
    cluster.run(f"fault {fault} n1", f"fault {fault} n2", "advance 180s")
    keys = [Key.parse(each) for _, _, job in cluster.sent for each in job.subjects]
    assert sorted(key.node for key in keys if key.code == code) == [1, 2]


@pytest.mark.long
def test_a_node_that_has_missed_the_end_does_not_repeat_it(cluster):
    cluster.run("panic n1 smoke", "advance 90s", "daemon-stop n3", "advance 10s", "kill n3", "recover n1", "advance 100s")
    assert cluster.run("power n3", "advance 150s") == ["problem", "problem-over"]


@pytest.mark.long
def test_a_node_that_stays_away_is_reported_unless_an_incident_has_done_that(cluster):
    assert cluster.run("kill n3", "advance 700s", "power n3", "advance 30s") == ["incident"]
    assert cluster.run("daemon-stop n3", "advance 20s", "kill n3", "advance 540s") == ["incident"]
    assert cluster.run("advance 90s") == ["incident", "problem"]
    assert "node-absent 3 n3" in cluster.sent[1][2].subjects


@pytest.mark.parametrize(
    "code",
    sorted(RULES.keys() - {"no-quorum", "node-cut-off", "no-lease", "on-hold", "daemon-broken", *notices.ANNOUNCES.values()}),
)
def test_each_error_and_warning_is_delivered_and_so_is_its_end(code):
    """The other codes have topics of their own."""
    lasting = Lasting(Findings(Memory()), 0)
    well, unwell = answers(), answers(code)
    if code == "duty-doubtful":
        unwell["health"]["duties"] = [DUTY | {"state": "unwatched"}]
    well["health"]["checked"] = [1, 2, 3]

    def due_at(now):
        if now % poll_interval_ms(DELAY_MS) == 0:
            given = unwell if 0 < now < 800_000 else well
            lasting.on_diagnosis(given | {"problems": find_problems(given)}, now, DELAY_MS)
        return lasting.due

    sent = [(at, job.topic) for at, job in alone(due_at, 1000)[0] for each in job.subjects if Key.parse(each).code == code]
    if RULES[code].level == "error":
        assert sent == [(80, "problem"), (860, "problem-over")]
    else:
        assert [topic for _, topic in sent] == ([] if RULES[code].level == "note" else ["problem", "problem-over"])


@pytest.mark.parametrize(
    ("code", "worse"),
    [("vms-unprotected", "vms-down"), ("vms-suspended", "vms-down"), ("ring-link-down", "node-absent"), ("panic", "disarmed")],
)
def test_a_problem_that_gives_way_to_a_worse_one_is_not_over_and_its_return_is_sent(code, worse):
    lasting = Lasting(Findings(Memory()), 0)
    phases = [answers(code), answers(worse)] * 3 + [answers()]

    def due_at(now):
        if now % poll_interval_ms(DELAY_MS) == 0:
            given = phases[bisect([100, 140, 300, 500, 700, 900], now // 1000)]
            lasting.on_diagnosis(given | {"problems": find_problems(given)}, now, DELAY_MS)
        return lasting.due

    sent = [(at, job.topic) for at, job in alone(due_at, 1000)[0] if code in job.subjects]
    assert sent == [(60, "problem"), (560, "problem"), (960, "problem-over")]


@pytest.mark.long
def test_the_return_of_a_hidden_problem_is_sent_once_whoever_restarts(cluster):
    cluster.run("panic n1 smoke", "advance 90s", "disarm n1 cables", "recover n1", "advance 100s")
    cluster.run("arm n1", "advance 1s", "panic n1 smoke", *restarts(1, 2, 3), "advance 100s")
    assert [job.topic for _, _, job in cluster.sent if "panic" in job.subjects] == ["problem", "problem"]


def test_the_text_in_the_job_names_a_lost_quorum(cluster):
    cluster.run("cut n1 | n2 | n3", "advance 10s", "heal", "advance 20s")
    assert "the quorum; over" in cluster.unaided().subject


def test_an_error_in_the_text_does_not_cost_the_notification():
    logged = []
    node = SimpleNamespace(config=SimpleNamespace(me=1), log=SimpleNamespace(say=lambda code, **_: logged.append(code)))
    notifications = Notifications(node, SimpleNamespace(register_verbs=id), None)
    job = Job("mail", "problem", ("panic",), "id")
    assert (notifications._with_briefing(job, None), logged) == (job, ["bug"])


def test_the_status_of_an_older_program_names_no_causes():
    lasting = Lasting(Findings(Memory()), 0)
    given = answers("state-disk-failed", "failover-blocked")
    found = find_problems(given)
    for each in found:
        del each["cause"]
    for now in (0, DELAY_MS):
        lasting.on_diagnosis(given | {"problems": found}, now, DELAY_MS)
    assert set(lasting.due["problem"]) == {"state-disk-failed 3 gamma", "failover-blocked"}


@pytest.mark.parametrize(("begins_s", "mailed_s"), [(100, 460), (200, 260)])
def test_a_consequence_is_mailed_if_it_outlasts_its_cause_or_begins_much_later(begins_s, mailed_s):
    lasting = Lasting(Findings(Memory()), 0)
    phases = [answers("state-disk-failed"), answers("state-disk-failed", "reserve-too-small"), answers("reserve-too-small")]

    def due_at(now):
        if now % poll_interval_ms(DELAY_MS) == 0:
            given = phases[bisect([begins_s, 400], now // 1000)]
            lasting.on_diagnosis(given | {"problems": find_problems(given)}, now, DELAY_MS)
        return lasting.due

    attempts, _ = alone(due_at, 600, explained=lambda: lasting.explained)
    sent = [(at, *job.subjects) for at, job in attempts if job.topic == "problem"]
    assert sent == [(60, "state-disk-failed 3 gamma"), (mailed_s, "reserve-too-small")]


def test_the_incident_of_a_lost_node_does_not_cover_the_lack_of_a_proof_for_the_next():
    incidents = Findings(Memory())
    incidents.lost.add(3)
    lasting = Lasting(incidents, -10 * DELAY_MS)
    given = answers("node-absent", "failover-blocked", "reserve-too-small")
    for now in (0, 10 * DELAY_MS):
        lasting.on_diagnosis(given | {"problems": find_problems(given)}, now, DELAY_MS)
    assert lasting.due == {"problem": {"failover-blocked": 10 * DELAY_MS}}


def test_a_broken_daemon_that_exits_is_an_incident(cluster):
    assert cluster.run("at 0ms poisoned n3 one", "advance 90s") == ["incident"]


@pytest.mark.long
def test_a_broken_daemon_without_a_hold_is_reported(cluster):
    cluster.run("hang n3 hold", "advance 10s", "at 0ms poisoned n3 one", "advance 90s")
    assert (3, "no-quorum") in [(node, job.topic) for _, node, job in cluster.sent]


def alone(due_at, seconds, why="", hears=True, explained=dict):
    """Run one outbox. Return the second and the job of each attempt, and the outbox."""
    box, attempts = outbox.Outbox(1, "c", "seed", outbox.Kept()), []
    box.configure_channels(["mail"], ())
    for now in range(0, seconds * 1000, 1000):
        decided = list(box.claim_due_topics(due_at(now), now, explained=explained()))
        for each in decided:
            if isinstance(each, Job):
                attempts.append((now // 1000, each))
                box.on_job_finished(each, Outcome(not why, why), now)
            elif hears:
                decided += box.on_notice(1, each, now)
    return attempts, box


def test_a_flapping_node_is_a_message_every_quarter_of_an_hour_and_nothing_is_left_out():
    attempts, _ = alone(lambda now: {"incident": {f"{n}.0": 0 for n in range(min(now // 30_000 + 1, 40))}}, 3000)
    assert [at for at, _ in attempts] == [0, 30, 60, 960, 1860]
    assert [each for _, job in attempts for each in job.subjects] == [f"{n}.0" for n in range(40)]


def test_3000_vms_that_begin_to_wait_within_seconds_are_one_message():
    due = {"vms-wait": {f"vm{n}": 5000 + 3 * n for n in range(3000)}}
    assert [len(job.subjects) for _, job in alone(lambda now: due, 30)[0]] == [3000]


def test_the_attempts_are_bounded_and_have_one_id():
    attempts, box = alone(lambda now: {"vms-wait": {"web": 0}}, 10_000, "refused")
    assert len(attempts) == 10
    assert len({job.id for _, job in attempts}) == 1
    assert all(5 <= later - at <= 620 for (at, _), (later, _) in pairwise(attempts))
    assert box.failures == {"mail": outbox.Failure(1, "vms-wait", "refused", True)}


def test_a_node_whose_corosync_delivers_nothing_acts_alone():
    assert [at for at, _ in alone(lambda now: {"no-quorum": {"no-quorum": 0}}, 100, hears=False)[0]] == [10]


def test_old_incidents_are_sent_neither_after_a_long_stop_nor_to_a_new_receiver():
    assert outbox.load_kept_state({"ended": ["1.0"]}, 2 * 86_400).ended == [] == outbox.load_kept_state({"ended": 5}, 0).ended
    due = {"incident": {"1.0": 0}}
    _, box = alone(lambda now: due, 5)
    box.configure_channels(["mail", "webhook"], ["1.0"])
    assert list(box.claim_due_topics(due, 9000)) == []


@pytest.mark.long
def test_a_held_node_is_sent_as_a_problem_and_its_vms_do_not_wait(cluster):
    assert notices.VMS_WAIT not in cluster.run("daemon-kill n1", "advance 120s")
    assert [job.subjects for _, _, job in cluster.sent if job.topic == notices.PROBLEM] == [("node-held 1 n1",)]


@pytest.mark.long
def test_the_last_daemon_sends_without_a_lease(cluster):
    assert cluster.run("daemon-kill n1", "daemon-kill n2", "advance 120s") == [notices.NO_QUORUM]
