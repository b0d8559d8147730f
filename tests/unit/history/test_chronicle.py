"""The history of an idle cluster costs nothing for each VM."""

from pathlib import Path

import pytest

from corolistener.core.protocol.events import InstanceChanged
from corolistener.history.chronicle import Chronicle
from corolistener.ids import NodeId, VmName
from unit.daemon.chronicled import Chronicled


def test_only_a_change_causes_a_survey_of_all_vms(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: the master recorded each renewal of the keeper's deadline, and then read all VMs."""
    cluster = Chronicled(tmp_path / "events", "nodes 3", "vms", "boot", "settle", "vm create a on n1", "settle")
    hypervisor, surveys, survey = cluster.teller.w.vm_world.nodes[NodeId(1)].hypervisor, [], Chronicle.record_state_changes
    report = InstanceChanged(VmName("a"), hypervisor.observed_instance(hypervisor.instances["a"]))
    hypervisor.listener(report)
    cluster.play("advance 1s")
    monkeypatch.setattr(Chronicle, "record_state_changes", lambda self: surveys.append(self) or survey(self))
    hypervisor.listener(report)
    cluster.play("advance 1500ms")
    assert not surveys
    hypervisor.suspend_by_hand(VmName("a"))
    cluster.play("advance 1s")
    assert surveys
