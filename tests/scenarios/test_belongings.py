"""The copies of what belongs to a VM. The checkers see to it that no VM starts with older state than it could have."""

import pytest
from gate import first_in_gate

from corolistener.core.ledger import copies
from corolistener.core.model import needs
from corolistener.core.vms.belongings import copy_status, custody, receipts
from corolistener.core.vms.local_state import Custody
from corolistener.sim.checkers.rule import Violated
from corolistener.sim.runs import script

THREE = "nodes 3"
PAIR = "nodes 2 disk arbiter device=1"


def played(steps, nodes=THREE, before="settle"):
    """Play the steps on a cluster with the VM `a` on n2. Return what the story says."""
    lines = f"{nodes}; vms state boots=never; boot; settle; {before}; vm create a on n2; advance 10s; {steps}; show vms; copies"
    return script.play_and_format_story(script.parse("# A VM with a TPM.\n\n" + lines.replace("; ", "\n") + "\n----\n"))


@pytest.mark.parametrize("nodes", first_in_gate([PAIR, THREE]))
@pytest.mark.parametrize(
    "steps",
    [
        "kill n2",
        "order n1 move a n1",
        "order n1 move a n1 cold",
        "daemon-stop n2",
        "vm stop a; advance 60ms; order n1 start a n1",
    ],
)
def test_the_state_arrives(nodes, steps):
    told = played(f"{steps}; advance 60s", nodes)
    assert "runs on n1" in told
    assert "a on n1: the copy is current" in told


def test_a_change_is_on_all_nodes_within_two_seconds():
    assert "the copy is current, and on n1 n2 n3" in played("vm suspend a on n2; advance 2s")


@pytest.mark.parametrize("halt", ["panic n1 doubt", "disarm n1 work"])
def test_a_change_is_copied_while_no_decisions_are_made(halt):
    assert "the copy is current, and on n1 n2 n3" in played(f"{halt}; advance 2s; vm suspend a on n2; advance 2s")


@pytest.mark.parametrize("node", ["n2", "n3"])
@pytest.mark.parametrize("after_ms", first_in_gate([800, 5, 30, 60, 100, 1600, 1650]))
def test_a_daemon_crashes_during_a_move(node, after_ms):
    told = played(f"order n1 move a n3; advance {after_ms}ms; daemon-kill {node}; daemon-start {node}; advance 40s")
    assert "the copy is current" in told


CUT_AT_THE_ARRIVAL = """# n2 loses the ring just after v1 has migrated to it, and boots later.

nodes 2 priority=50,40 replication=on,on seed=1500371214 device=1
vms watchdog=10s boots=never state
power-at 0ms n1
power-at 0ms n2
at 3000ms vm-created n1 v1
at 3000ms vm-created n2 v2
at 7000ms daemon-stopped n1 for 4500ms
at 8944ms corosync-hangs n2 for 17000ms
at 32868ms power-off n2 for 1500ms
until 52000ms
heal-everything
settle-for-good
----
"""


@pytest.mark.long
def test_state_that_has_just_arrived_survives_a_cut_and_a_boot(monkeypatch):
    script.play_and_format_story(script.parse(CUT_AT_THE_ARRIVAL))
    monkeypatch.setattr(receipts, "store_for_arrived_vms", lambda s: None)
    with pytest.raises(Violated, match="instead of"):
        script.play_and_format_story(script.parse(CUT_AT_THE_ARRIVAL))


def test_a_vm_without_a_copy_waits_for_its_node():
    told = played("advance 5s; kill n2; advance 40s", PAIR, before="hang n1 copies")
    assert "vm-not-copied vm=a why=n1 cannot fetch the copy" in told
    assert "a: placed on n2 generation=1; no instance" in told


def test_a_planned_move_is_taken_back_if_the_last_state_cannot_be_copied():
    assert "runs on n2 generation=2" in played("hang n1 copies; order n1 move a n1 cold; advance 40s", PAIR)


@pytest.mark.long
def test_a_guest_that_writes_in_a_loop_is_tied_until_it_calms_down():
    told = played(
        "advance 90s; order n1 move a n1 cold; works n2 tpm-loop; advance 70s; kill n2; advance 40s", before="hang n2 tpm-loop"
    )
    assert "its TPM state (not copied: the guest changes it too often)" in told
    assert "runs on n1" in told


@pytest.mark.long
def test_the_ledger_names_no_copy_that_only_one_node_has(monkeypatch):
    steps = "hang n1 copies; vm suspend a on n2; advance 2s; kill n2; advance 60s"
    assert "runs on n1" in played(steps, PAIR)
    monkeypatch.setattr(copies, "is_safe_on", lambda s, nodes: True)
    assert "runs on n1" not in played(steps, PAIR)


@pytest.mark.parametrize(
    ("module", "name", "stand_in", "steps", "verdict"),
    [
        (copy_status, "check_operation_may_begin", lambda *_: True, "kill n2", "with blank state"),
        (copy_status, "_owes_last_copy", lambda *_: False, "order n1 move a n1 cold", "instead of"),
        (needs, "_effective_needs", lambda _: frozenset(), "vm create b on n2; advance 300ms; kill n2", "with blank state"),
        (custody, "Custody", lambda placement, records: Custody(placement, records=True), "order n1 move a n1", "goes back"),
    ],
)
def test_the_checker_bites(monkeypatch, module, name, stand_in, steps, verdict):
    monkeypatch.setattr(module, name, stand_in)
    with pytest.raises(Violated, match=verdict):
        played(f"{steps}; advance 40s")
