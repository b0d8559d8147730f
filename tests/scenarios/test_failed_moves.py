"""A VM with a TPM loses its memory in a move. It boots only where its state is (core/recovery/restarts).

These endings of a move still cost state:

- The target never resumes the VM, and the source reports no kept TPM state. The VM boots on the target with its TPM, but
  without its firmware variables, which QEMU writes only at the resume.
- The VM runs on the target, and ends before the move does. If a node is lost, or the source's daemon ends before it undefines
  the VM, the VM boots on the source, without the changes since the migration.
- The source deletes the TPM state, and is lost before the target runs the VM. The VM boots on the source with a blank TPM.
- The source is lost, and the VM runs and ends on the target unseen. It boots there from its copy, and the log has
  `vm-state-kept`.
- QEMU crashes on the source of a user's migration, or of one whose target restarts. The VM may have run on the target, so it
  boots there from its copy, which may lack the last 2 s.
- The source of a transient VM dies halfway, and is back before the proof. The missing definition looks like a completed
  migration, so the VM boots on the target with a blank TPM.
"""

import pytest
from gate import first_in_gate

from corolistener.sim.runs import script
from corolistener.sim.world.belongings import Belongings

from .test_belongings import PAIR, played

CLOSED = "hang n1 copies"
HALF_WAY = "advance 5s; order n1 move a n1; advance 700ms"
TIED_HALF_WAY = f"{HALF_WAY}; advance 10s"
"""A move waits 10 s for a copy."""
ARRIVED = "advance 5s; hang n1 vm-resume; order n1 move a n1; advance 13s"
DELETES = f"{CLOSED}; hang n2 vm-migrate-deletes-tpm"
UNWATCHED = f"{TIED_HALF_WAY}; fault daemon-paused n1; advance 1500ms"
"""The VM has arrived, and the target has not tried to resume it."""
RESUMED = f"{ARRIVED}; daemon-kill n1; works n1 vm-resume; advance 300ms"
"""The VM runs on the target, and the master does not know it."""
SOURCE_LEFT = "advance 5s; hang n1 vm-resume; order n1 move a n1; advance 3s; fault daemon-stopped-twice n2 10; advance 1s"


@pytest.fixture
def no_snapshots(monkeypatch):
    """A snapshot without a copy would prevent the migration."""

    def work(self, node, instance, again):
        if instance.running:
            self._write_tpm_state(node, instance)

    monkeypatch.setattr(Belongings, "_simulate_guest_activity", work)


@pytest.mark.long
def test_a_tied_vm_waits_for_its_dead_source(no_snapshots):
    told = played(f"{TIED_HALF_WAY}; show vms; kill n2; advance 60s; show vms; power n2; advance 60s", PAIR, CLOSED)
    assert "suspended on n1" in told
    assert "a: placed on n2 generation=1; no instance" in told
    assert "runs on n2" in told.splitlines()[-1]


def test_a_tied_vm_stays_on_a_source_that_boots_before_the_proof(no_snapshots):
    told = played(f"{TIED_HALF_WAY}; kill n2; power n2; advance 60s", PAIR, CLOSED)
    assert "runs on n2 generation=2" in told


def test_a_copied_vm_does_not_wait_for_its_dead_source():
    assert "runs on n1 generation=2" in played(f"{HALF_WAY}; kill n2; advance 60s", PAIR)


@pytest.mark.parametrize(("before", "steps"), [("settle", HALF_WAY), (CLOSED, TIED_HALF_WAY)])
def test_a_vm_that_crashes_half_way_boots_on_its_source(no_snapshots, before, steps):
    assert "runs on n2 generation=2" in played(f"{steps}; vm crash a on n2; advance 40s", PAIR, before)


def test_a_tied_vm_boots_on_its_source_if_the_target_dies_at_the_arrival(no_snapshots):
    assert "runs on n2 generation=2" in played(f"{ARRIVED}; kill n1; advance 60s", PAIR, CLOSED)


@pytest.mark.parametrize(("before", "node"), [(CLOSED, "n2"), (DELETES, "n1")])
def test_a_tied_vm_that_crashes_before_the_resume_boots_with_its_tpm(no_snapshots, before, node):
    assert f"runs on {node} generation=2" in played(f"{UNWATCHED}; vm crash a on n1; sigcont n1; advance 30s", PAIR, before)


@pytest.mark.long
def test_a_tied_vm_waits_for_a_dead_target_that_has_its_only_tpm(no_snapshots):
    told = played(f"{ARRIVED}; kill n1; advance 60s; show vms; works n1 vm-resume; power n1; advance 60s", PAIR, DELETES)
    assert "a: placed on n1 generation=2; no instance" in told
    assert "runs on n1" in told


def test_a_tied_vm_that_is_stopped_at_its_arrival_stays_with_its_tpm(no_snapshots):
    stopped = f"{ARRIVED}; daemon-kill n2; works n1 vm-resume; advance 300ms; vm stop a"
    steps = f"{stopped}; daemon-start n2; advance 30s; order n1 start a; advance 30s"
    assert "runs on n1" in played(steps, PAIR, DELETES)


def test_a_definition_that_stays_on_the_source_does_not_bring_older_state_back(no_snapshots):
    steps = f"{RESUMED}; show vms; vm crash a on n1; daemon-start n1; advance 30s"
    told = played(steps, PAIR, f"{CLOSED}; hang n2 vm-migrate-stays-defined")
    assert "runs on n1 generation=1" in told
    assert "runs on n1 generation=2" in told


@pytest.mark.long
def test_the_log_names_the_way_out_if_the_target_keeps_an_abandoned_instance(no_snapshots):
    steps = f"{TIED_HALF_WAY}; hang n1 vm-stop-fails; kill n2; power n2; advance 60s; vm destroy a on n1; advance 30s"
    told = played(steps, PAIR, CLOSED)
    assert told.count("`virsh destroy a`") == 1
    assert "runs on n2 generation=2" in told


TARGET_IS_FENCED = """# The migration ends while n2 has no daemon, and n2 is then switched off.

nodes 2 priority=50,40 replication=on,on seed=86000090 two_node repeats=200 disk
vms watchdog=off agents boots=never locks state
power-at 0ms n1
power-at 0ms n2
at 3000ms vm-created n1 v1
at 0ms migration-network n1
at 8000ms vm-hangs n1 vm-migrate for 3000ms
at 7000ms operator-moves n1 v1 n2 live
at 7000ms when vm-half-here cut n2 for 4500ms
at 8605ms daemon-crashes n2 10 for 7000ms
until 52000ms
heal-everything
settle-for-good
----
"""


def test_the_source_still_has_the_last_state_if_the_target_is_fenced():
    assert "n1 StartVm(v1, generation=2" in script.play_and_format_story(script.parse(TARGET_IS_FENCED))


def test_a_slow_resume_keeps_the_memory_although_the_source_has_left():
    assert "runs on n1 generation=1" in played(f"{SOURCE_LEFT}; works n1 vm-resume; advance 10s")


@pytest.mark.long
@pytest.mark.parametrize("events", first_in_gate(["settle", "fault events-late n1"]))
def test_a_resume_that_outlasts_the_move_keeps_its_state(events):
    """The master restarts the VM. The guest still runs for a moment, and writes its TPM."""
    told = played(f"{SOURCE_LEFT}; advance 5s; show vms; works n1 vm-resume; advance 30s", before=events)
    assert "placed on n1 generation=2; suspended on n1 generation=1" in told
    assert "runs on n1 generation=2" in told
