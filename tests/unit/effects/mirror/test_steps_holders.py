"""A demotion that fails names what holds the mirror open."""

from corolistener.host import device_holders
from corolistener.host.device_holders import Holder


def test_a_failed_demotion_names_the_holder_if_one_is_found(machine, monkeypatch):
    holders = {"/dev/drbd7400": []}
    monkeypatch.setattr(device_holders, "find_by_path", holders.get)
    machine.do("promote")
    machine.drbd.is_open = True
    assert machine.refusal("demote") == "Device is held open by someone"
    holders["/dev/drbd7400"] = [Holder(1, "process 20 (dd)", 20, "dd")]
    assert machine.refusal("demote") == "the mirror is held open by process 20 (dd)"
    machine.failing.add("secondary")
    assert machine.refusal("demote") == "secondary fails"
