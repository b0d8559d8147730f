"""Changes of corosync.conf: the cause of each change, and the withdrawal of an offer when the disk write fails."""

import pytest

from corolistener.core.configuration import change_requests, coordinator
from corolistener.core.configuration.changes import WithdrawnFile
from corolistener.core.configuration.coordinator import WITHDRAW_TRIES
from corolistener.core.configuration.transaction import Cause
from corolistener.core.model.config import Cluster, ConfigId
from corolistener.core.model.edits import (
    AddNode,
    AddNodes,
    BumpVersion,
    Change,
    EditNode,
    PushText,
    RemoveNode,
    RevertTo,
    SetPriorities,
)
from corolistener.core.protocol.actions import WithdrawConfig
from corolistener.ids import Instant, NodeId
from unit.core.test_invariants import FILE, NOW, acting_master

OFFER = ConfigId(FILE.version + 1, "offered")


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        (PushText(b"totem {\n}\n"), Cause.PUSHED),
        (RevertTo(3), Cause.REVERTED),
        (AddNode("192.0.2.7"), Cause.NODE_ADDED),
        (AddNodes((AddNode("192.0.2.7"),)), Cause.NODE_ADDED),
        (EditNode(NodeId(2), priority=7), Cause.NODE_EDITED),
        (RemoveNode(NodeId(2)), Cause.NODE_REMOVED),
        (SetPriorities(((NodeId(2), 7),)), Cause.TAKEOVER),
        (BumpVersion(), Cause.DIVERGED),
    ],
)
def test_the_cause_of_a_change(change: Change, cause: Cause) -> None:
    assert change_requests.cause_of(change) is cause


def test_a_disk_that_did_not_give_an_offer_back_is_asked_again_and_in_the_end_keeps_it() -> None:
    s = acting_master().state
    s.local_file.file, s.local_file.cluster = OFFER, Cluster(OFFER, "VMmanager", ())
    s.changes.withdrawn = WithdrawnFile(OFFER, FILE, NOW)
    asked, now = 0, NOW
    while s.changes.withdrawn is not None and asked < 20:
        coordinator._retry_withdrawal(s, now)
        asked += sum(isinstance(action, WithdrawConfig) for action in s.out.take_actions())
        s.local_file.withdraw = None  # the withdrawal failed
        now = s.changes.withdrawn.until if s.changes.withdrawn is not None else now
    assert asked == WITHDRAW_TRIES - 1
    coordinator._retry_withdrawal(s, Instant(now + 1))
    assert s.out.take_actions() == []
