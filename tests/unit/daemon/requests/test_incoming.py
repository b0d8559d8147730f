"""What the daemon of n2 answers to libvirt's hook about a migration from n1. The core and libvirt are stand-ins."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from corolistener.core.model.migration import moves, outside
from corolistener.core.model.reports import OutgoingJob
from corolistener.core.model.rows import Placed
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.events import InstanceChanged
from corolistener.daemon.control.sessions import Peer
from corolistener.daemon.control.verbs import VERBS
from corolistener.daemon.requests import starts
from corolistener.daemon.requests.operators import Operators
from corolistener.engine import arrival
from corolistener.errors import EffectError

ROW = Placed(Vm("web", 1), 1)
MOVING = moves.with_job(replace(ROW, to=2), "job")
LEFT = replace(ROW, vm=outside.with_mark(ROW.vm, outside.Mark.LEFT))
CREATED = InstanceChanged("web", None)


class Target:
    """Stands for the node. The master records a move at once, and the source consents a little later."""

    def __init__(self):
        self.obstacle = "it belongs on n1"
        self.obstacle_later = ""
        self.recorded = MOVING
        self.master_says = "ok"
        self.libvirt_says = ""
        self.moves = []
        self.defined = []
        self.reported = []
        self.reread = []
        self.progress = []
        self.stepped = []
        self.logged = []
        self.log = SimpleNamespace(say=lambda code, **fields: self.logged.append((code, fields)))
        self.config = SimpleNamespace(me=2, vms=SimpleNamespace(activation=False))
        self.vms = SimpleNamespace(
            define_incoming_vm=self.define_incoming_vm, hypervisor=SimpleNamespace(on_call_finished=self.reread.append)
        )
        self.incoming = SimpleNamespace(
            name="web",
            row=ROW,
            job=OutgoingJob("job"),
            is_user_migration=lambda: True,
            is_followed_user_move=lambda: self.incoming.row == MOVING,
            has_former_name=lambda: False,
            has_failed=lambda job: False,
            source_is_ready=lambda: True,
            source_has_no_instance=lambda: False,
            why_refused=lambda: "",
            why_must_wait=lambda: "",
            creation_event=lambda: CREATED,
        )
        self.core = SimpleNamespace(
            incoming_migration=lambda *_: self.incoming,
            reason_not_to_start=self.reason_not_to_start,
            overcommit_refusal=lambda *_: "",
            is_start_a_placement_request=lambda *_: False,
            is_mirror_promotion_pending=lambda _: False,
            version_and_placements=lambda: (0, {}),
            config_file_states=lambda: SimpleNamespace(nodes=()),
        )
        self.operators = Operators(self, None)

    def reason_not_to_start(self, *facts):
        return "db has its disk" if ("db",) in facts else self.obstacle

    async def define_incoming_vm(self, vm, transient):
        if self.libvirt_says:
            raise EffectError("expect", self.libvirt_says)
        self.defined.append((vm.name, transient))

    def process_events(self, events):
        [event] = events
        if event is CREATED:
            self.reported.append(event)
            return
        self.moves.append((event.body.to, event.body.job))
        self.incoming.row = self.recorded
        self.answered(SimpleNamespace(request=event.request, done=True, code=self.master_says, fields=()))
        asyncio.get_running_loop().call_soon(setattr, self, "obstacle", self.obstacle_later)

    def refusal(self, operation, uid=0, sharing=(), meanwhile=lambda: None):
        """`meanwhile` is called when the daemon first waits."""
        operators = self.operators
        operators.guarded = SimpleNamespace(on_hook_request=lambda _: None, vms_writing_to=lambda _: sharing)
        session = SimpleNamespace(peer=Peer(1, uid, 0, "client"))
        request = SimpleNamespace(
            args={"vm": "web", "operation": operation}, session=session, progress=self.progress.append, user=""
        )

        async def ask():
            question = asyncio.create_task(VERBS["may-start"].method(operators, request))
            while not (self.stepped or question.done()):  # noqa: ASYNC110 - nothing announces a wait
                await asyncio.sleep(0)
            meanwhile()
            return await question

        answer = asyncio.run(ask())
        assert answer["may"] is (not answer["why"])
        return answer["why"]


@pytest.fixture
def target(monkeypatch):
    for name in ("FRESH_MS", "REPORT_MS", "CONSENT_MS"):
        monkeypatch.setattr(arrival, name, 5)
    for name in ("MAY_S", "ACTIVATION_S"):
        monkeypatch.setattr(starts, name, 0.005)
    return Target()


@pytest.mark.parametrize("transient", [False, True])
def test_a_migration_is_recorded_defined_and_reported(target, transient):
    target.incoming.job = OutgoingJob("job", transient=transient)
    assert not target.refusal("migrate")
    assert target.moves == [(2, "job")]
    assert target.defined == [("web", transient)]
    assert target.progress
    assert not target.refusal("prepare")
    assert target.reported == [CREATED]
    assert target.reread == ["web"]


@pytest.mark.parametrize("question", ["why_refused", "why_must_wait"])
def test_the_master_is_not_asked_in_spite_of_an_obstacle(target, question):
    setattr(target.incoming, question, lambda: "an obstacle")
    assert target.refusal("migrate").startswith("an obstacle; ")
    assert not target.moves


@pytest.mark.parametrize("party", ["master_says", "obstacle_later", "libvirt_says"])
def test_each_refusal_reaches_the_hook(target, party):
    setattr(target, party, "no")
    assert target.refusal("migrate") == "no"
    assert not target.defined


@pytest.mark.parametrize("operation", ["migrate", "prepare", "restore"])
def test_each_refusal_is_logged_once(target, operation):
    why = target.refusal(operation, sharing=("db",))
    assert target.logged == [("vm-start-refused", {"vm": "web", "operation": operation, "why": why})]


def test_neither_a_consent_nor_the_question_of_another_user_is_logged(target):
    assert target.refusal("prepare", uid=1000)
    assert not target.refusal("migrate")
    assert not target.logged


def test_the_move_of_another_job_admits_nothing(target):
    target.recorded = moves.with_job(MOVING, "another")
    assert "has not recorded" in target.refusal("migrate")


def test_an_ended_job_is_not_taken_for_the_new_one(target):
    target.incoming.job = OutgoingJob("ended")
    assert not target.refusal("migrate", meanwhile=lambda: setattr(target.incoming, "job", OutgoingJob("job")))
    assert target.moves[-1] == (2, "job")


def test_only_root_moves_a_vm(target):
    assert target.refusal("migrate", uid=1000) == "it belongs on n1"
    assert not target.moves


@pytest.mark.parametrize("operation", ["migrate", "prepare", "restore"])
def test_no_vm_comes_with_the_disk_of_another(target, operation):
    assert target.refusal(operation, sharing=("db",)) == "db has its disk"


def test_a_refusal_at_prepare_stays_one(target):
    target.incoming.row = MOVING
    target.obstacle = "this node has no lease"
    assert target.refusal("prepare") == "this node has no lease"
    assert not target.reported


def test_a_move_that_ends_during_prepare_admits_nothing(target):
    def end():
        target.incoming.row = ROW
        target.obstacle = ""

    target.incoming.row = MOVING
    assert "has ended" in target.refusal("prepare", meanwhile=end)
    assert not target.reported


def test_a_migration_of_the_cluster_is_judged_like_a_start(target):
    target.incoming.is_user_migration = lambda: False
    assert target.refusal("migrate") == "it belongs on n1"
    target.obstacle = ""
    assert not target.refusal("migrate")
    assert not target.defined
    target.incoming.has_former_name = lambda: True
    assert not target.refusal("migrate")
    assert target.defined == [("web", False)]
    assert not target.moves


# -- a VM that has migrated out of the cluster (safety rule 55)


@pytest.fixture
def home(target, monkeypatch):
    """The core admits the VM only as one that returns. The time passes only by `home.now`."""
    target.incoming.row = LEFT
    target.recorded = LEFT
    target.reason_not_to_start = lambda name, uuid, sharing, returns: target.obstacle if returns else "it has left"
    target.now = 1
    monkeypatch.setattr(starts, "now", lambda: target.now)
    return target


def test_a_return_admits_only_one_start(home):
    assert home.refusal("prepare") == "it has left"
    assert not home.refusal("migrate")
    assert home.moves == [(2, outside.RETURN)]
    assert not home.refusal("prepare")
    assert home.refusal("prepare") == "it has left"


@pytest.mark.parametrize("party", ["master_says", "obstacle_later"])
def test_a_refused_return_admits_no_start(home, party):
    setattr(home, party, "no")
    assert home.refusal("migrate") == "no"
    home.obstacle = ""
    assert home.refusal("prepare") == "it has left"


def test_a_return_that_has_broken_off_admits_no_later_start(home):
    assert not home.refusal("migrate")
    home.now += starts.PREPARE_MS
    assert home.refusal("prepare") == "it has left"
