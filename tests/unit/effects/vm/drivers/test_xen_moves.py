"""The state of a Xen guest in the phases of a migration that the record lacks (safety rule 35)."""

from types import SimpleNamespace

import libvirt
import pytest

from corolistener.effects.vm.drivers import xen
from corolistener.effects.vm.drivers.xen import CRASHED, MOVES, OFF, PAUSED, RUNS, Guest, Memory

DOMAIN = SimpleNamespace(UUIDString=lambda: "u", ID=lambda: 5, name=lambda: "web", isActive=lambda: True)


def guest(paused=False, down=""):
    return Guest(5, "u", paused, down, dying=False)


@pytest.mark.parametrize(
    ("memory", "found", "expected"),
    [
        (Memory(True, PAUSED, job=True), guest(paused=True), MOVES),
        (Memory(True, RUNS, job=True), guest(down="s"), MOVES),
        (Memory(True, RUNS, job=False), guest(down="s"), CRASHED),
    ],
    ids=["the-job-may-resume-it", "last-page", "abandoned"],
)
def test_a_source_in_its_last_pause_neither_runs_nor_rests(monkeypatch, memory, found, expected):
    monkeypatch.setattr(xen, "_read_libvirt_view", lambda _: memory)
    monkeypatch.setattr(xen, "list_xen_guests", lambda: [found])
    assert xen.Xen().read_state_and_reason(DOMAIN) == expected


@pytest.mark.parametrize("active", [True, False], ids=["source", "target"])
def test_only_a_guest_that_libvirt_does_not_have_yet_is_destroyed_as_an_arrival(active):
    domain = SimpleNamespace(isActive=lambda: active)
    assert xen.Xen().is_migrating_in(domain, libvirt.VIR_DOMAIN_PAUSED_MIGRATION) is not active


def test_a_guest_that_appears_during_the_read_does_not_count_as_off(monkeypatch):
    memories = [Memory(False, OFF, job=False)]
    lists = [[]]
    monkeypatch.setattr(xen, "_read_libvirt_view", lambda _: memories.pop() if memories else Memory(True, RUNS, job=False))
    monkeypatch.setattr(xen, "list_xen_guests", lambda: lists.pop() if lists else [guest()])
    assert xen.Xen().has_instance(DOMAIN)


def test_a_busy_guest_is_read_again_because_a_failed_job_sends_no_event(monkeypatch):
    monkeypatch.setattr(xen, "list_xen_guests", lambda: [guest(paused=True)])
    assert xen.Xen().vms_changed_without_event({"busy": ("u", True), "resting": ("u", False)}) == ["busy"]
