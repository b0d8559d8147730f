"""This node's corosync.conf: one write at a time, what the node believes is on disk, and requests for missing texts."""

from corolistener.core.configuration.local_file import ASK_AGAIN_MS, BUMP_AGAIN_MS, LocalFile
from corolistener.core.model.config import Cluster, ConfigId, Timing
from corolistener.core.model.edits import BumpVersion
from corolistener.core.protocol.actions import Action, InstallConfig, Multicast, PrepareConfig, ReadConfig, WithdrawConfig
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.log_codes import NoteCode
from corolistener.core.protocol.messages import ConfigContent, ConfigRequest, Stored, Unstored
from corolistener.core.protocol.outbox import Out
from corolistener.ids import Instant, NodeId, Ticket

ME, OTHER = NodeId(1), NodeId(2)
FILES = {version: Cluster(ConfigId(version, f"sha-{version}"), "vm", ()) for version in range(1, 9)}
TIMING = Timing()


class Node:
    """A `LocalFile` with version 1 on its disk."""

    def __init__(self) -> None:
        self.out = Out()
        self.local_file = LocalFile(ME, FILES[1].id, FILES[1])

    def set_target(self, version: int, now: int = 0) -> list[Action]:
        self.local_file.set_target(FILES[version].id, Instant(now))
        return self.ask(now)

    def ask(self, now: int, *holders: NodeId) -> list[Action]:
        self.local_file.request_target_file(holders or (OTHER,), Instant(now), self.out)
        return self.out.take_actions()

    def text(self, version: int) -> list[Action]:
        self.local_file.on_content_delivered(ConfigContent(FILES[version].id, b"text"), OTHER, self.out)
        return self.out.take_actions()

    def finish(self, ticket: Ticket, outcome: Outcome, now: int = 0) -> list[Action]:
        assert self.local_file.on_action_finished(ticket, outcome, Instant(now), TIMING, self.out)
        return self.out.take_actions()


def done(version: int) -> Outcome:
    return Outcome(Result.DONE, cluster=FILES[version])


FULL = Outcome(Result.FAILED, "No space left on device")


def test_asked_for_until_it_is_here() -> None:
    node = Node()
    assert node.set_target(2) == [Multicast(ConfigRequest(FILES[2].id, OTHER))]
    assert node.ask(1) == []
    assert node.ask(ASK_AGAIN_MS, NodeId(5), NodeId(3)) == [Multicast(ConfigRequest(FILES[2].id, NodeId(3)))]
    assert node.text(3) == [], "a file that was not requested is ignored"
    (install,) = node.text(2)
    assert isinstance(install, InstallConfig)
    assert node.text(2) == [], "only one write runs at a time"
    assert node.ask(9 * ASK_AGAIN_MS) == []
    node.finish(install.ticket, done(2))
    assert node.local_file.file == FILES[2].id
    assert node.local_file.take_unsent_report() == Stored(FILES[2].id, 0)
    assert node.local_file.take_unsent_report() is None


def test_a_disk_that_does_not_take_it_is_tried_with_growing_pauses() -> None:
    node, now = Node(), 0
    pauses = []
    node.set_target(2)
    for _ in range(7):
        (install,) = node.text(2)
        assert isinstance(install, InstallConfig)
        said = node.finish(install.ticket, FULL, now)
        assert Multicast(Unstored(FILES[2].id, FULL.why)) in said
        (deadline,) = node.local_file.retry_deadlines()
        pauses.append(deadline - now)
        now = deadline
        assert node.ask(now) != []
    assert pauses == [2000, 4000, 8000, 16000, TIMING.retry_most_ms, TIMING.retry_most_ms, TIMING.retry_most_ms]
    assert node.local_file.file == FILES[1].id


def test_nothing_is_told_of_a_file_while_the_disk_is_written() -> None:
    node = Node()
    node.local_file.told = Stored(FILES[1].id)
    node.set_target(2)
    (install,) = node.text(2)
    assert isinstance(install, InstallConfig)
    node.local_file.on_offer_withdrawn(FILES[2].id, FILES[1].id, node.out)
    (withdraw,) = node.out.take_actions()
    assert isinstance(withdraw, WithdrawConfig)
    node.finish(install.ticket, done(2))
    assert node.local_file.take_unsent_report() is None, "it is about to be withdrawn"
    node.finish(withdraw.ticket, done(1))
    assert node.local_file.take_unsent_report() is None, "nothing has changed for the others"
    assert node.local_file.file == FILES[1].id


LATE = Outcome(Result.TIMED_OUT, "no end within 30000 ms")


def test_a_writing_that_does_not_end_is_taken_back_until_it_is_known_what_is_there() -> None:
    """The write may have worked despite the timeout. Until the content of the disk is known, the node does not report it."""
    node = Node()
    node.set_target(2)
    (install,) = node.text(2)
    assert isinstance(install, InstallConfig)
    found = node.finish(install.ticket, LATE)
    for _ in range(2):
        withdraw = found[-1]
        assert isinstance(withdraw, WithdrawConfig)
        assert (withdraw.config, withdraw.previous) == (FILES[2].id, FILES[1].id)
        assert node.local_file.busy
        assert node.local_file.take_unsent_report() is None
        found = node.finish(withdraw.ticket, LATE)
    withdraw = found[-1]
    assert isinstance(withdraw, WithdrawConfig)
    assert node.finish(withdraw.ticket, done(1)) == []
    assert not node.local_file.busy
    assert node.local_file.file == FILES[1].id


def test_withdrawing_what_is_not_here_does_nothing() -> None:
    node = Node()
    node.local_file.on_offer_withdrawn(FILES[2].id, FILES[1].id, node.out)
    assert node.out.take_actions() == []


def test_one_text_in_flight_serves_everybody() -> None:
    node = Node()
    node.local_file.on_file_requested(ConfigRequest(FILES[1].id, ME), node.out)
    (read,) = node.out.take_actions()
    assert isinstance(read, ReadConfig)
    node.local_file.on_file_requested(ConfigRequest(FILES[1].id, ME), node.out)
    node.local_file.on_file_requested(ConfigRequest(FILES[1].id, OTHER), node.out)
    node.local_file.on_file_requested(ConfigRequest(FILES[2].id, ME), node.out)
    assert node.out.take_actions() == []
    said = node.finish(read.ticket, Outcome(Result.DONE, cluster=FILES[1], text=b"text"))
    assert said == [Multicast(ConfigContent(FILES[1].id, b"text"))]
    node.local_file.on_file_requested(ConfigRequest(FILES[1].id, ME), node.out)
    assert node.out.take_actions() == []
    node.local_file.on_content_delivered(ConfigContent(FILES[1].id, b"text"), ME, node.out)
    node.local_file.on_file_requested(ConfigRequest(FILES[1].id, ME), node.out)
    assert isinstance(node.out.take_actions()[0], ReadConfig)


def test_a_text_that_cannot_be_read_is_asked_for_again() -> None:
    node = Node()
    node.local_file.on_file_requested(ConfigRequest(FILES[1].id, ME), node.out)
    (read,) = node.out.take_actions()
    assert isinstance(read, ReadConfig)
    assert node.finish(read.ticket, Outcome(Result.FAILED, "somebody changed it")) == []
    node.local_file.on_file_requested(ConfigRequest(FILES[1].id, ME), node.out)
    assert isinstance(node.out.take_actions()[0], ReadConfig)


def test_a_file_changed_by_hand_is_believed() -> None:
    node = Node()
    assert node.local_file.accept_external_change(FILES[4])
    assert not node.local_file.accept_external_change(FILES[4])
    assert node.local_file.file == FILES[4].id


def test_a_file_changed_by_hand_while_it_is_written_counts_only_if_the_writing_fails() -> None:
    for outcome, there in ((done(2), FILES[2].id), (FULL, FILES[4].id)):
        node = Node()
        node.set_target(2)
        (install,) = node.text(2)
        assert isinstance(install, InstallConfig)
        assert not node.local_file.accept_external_change(FILES[4])
        node.finish(install.ticket, outcome)
        assert node.local_file.file == there


def test_a_file_below_what_corosync_runs_with_gets_a_version_above_it() -> None:
    node = Node()
    node.local_file.bump_version_if_behind(6, (ME,), Instant(0), node.out)
    assert node.out.take_actions() == []
    node.local_file.running = 5
    node.local_file.bump_version_if_behind(6, (ME,), Instant(0), node.out)
    (prepare,) = node.out.take_actions()
    assert isinstance(prepare, PrepareConfig)
    assert (prepare.base, prepare.version, prepare.change) == (FILES[1].id, 6, BumpVersion())
    node.local_file.bump_version_if_behind(6, (ME,), Instant(1), node.out)
    assert node.out.take_actions() == []
    (install,) = node.finish(prepare.ticket, Outcome(Result.DONE, cluster=FILES[6], text=b"text"))
    assert isinstance(install, InstallConfig)
    said = node.finish(install.ticket, done(6))
    assert [type(action).__name__ for action in said] == ["Note"], "no reload is requested"
    node.local_file.bump_version_if_behind(6, (ME,), Instant(2), node.out)
    assert node.out.take_actions() == []


def test_a_restamp_that_fails_is_tried_again_later() -> None:
    node = Node()
    node.local_file.running = 5
    node.local_file.bump_version_if_behind(6, (ME,), Instant(0), node.out)
    (prepare,) = node.out.take_actions()
    assert isinstance(prepare, PrepareConfig)
    (note,) = node.finish(prepare.ticket, FULL)
    assert getattr(note, "code", None) is NoteCode.EFFECT_FAILED
    node.local_file.bump_version_if_behind(6, (ME,), Instant(BUMP_AGAIN_MS - 1), node.out)
    assert node.out.take_actions() == []
    node.local_file.bump_version_if_behind(6, (ME,), Instant(BUMP_AGAIN_MS), node.out)
    assert isinstance(node.out.take_actions()[0], PrepareConfig)


def test_a_ticket_of_somebody_else() -> None:
    node = Node()
    assert not node.local_file.on_action_finished(Ticket(77), done(1), Instant(0), TIMING, node.out)
