"""The table that decides about a host's life, and what `status` shows of it."""

from dataclasses import fields
from itertools import product

import pytest

from corolistener.core.vms.watchdog import needs
from corolistener.core.vms.watchdog.needs import Feed, HostFacts, Idle, Starve
from corolistener.sim.runs.script import Teller
from corolistener.text import watchdog_text

NAMES = [each.name for each in fields(HostFacts)]
HOSTS = [HostFacts(**dict(zip(NAMES, values, strict=True))) for values in product((False, True), repeat=len(NAMES))]
WATCHED = [host for host in HOSTS if host.present and not host.closed]


def test_a_host_on_whose_reset_others_rely_is_fed_only_if_that_is_safe():
    for host in WATCHED:
        if isinstance(needs.watchdog_need(host), Feed) and not host.disarmed and not host.founding:
            assert host.leased or host.holds or host.harmless or not host.guards_vms
            assert not any((host.service_overruns, host.poison_overdue, host.xapi_fences))


def test_nothing_prevents_the_reset_that_discards_pending_writes():
    assert all(isinstance(needs.watchdog_need(host), Starve) for host in WATCHED if host.isolation_resets)


def test_no_other_reason_for_a_reset_hides_that_the_vms_need_an_isolation():
    for host in WATCHED:
        spared = host.disarmed or host.founding or host.leased or host.holds or host.harmless
        assert needs.starves_for_vms(host) == (host.guards_vms and not spared)


def test_each_answer_has_facts_and_a_text():
    answers = {*Idle, *Feed, *Starve}
    assert set(map(needs.watchdog_need, HOSTS)) == answers
    assert watchdog_text.WHY.keys() == {"stopped", *(each.value for each in answers)}


@pytest.mark.parametrize(
    ("options", "events", "device", "line"),
    [
        ("watchdog=off", [], "absent", "not in use: the node has none"),
        ("", [], "armed", "fed: the node has a lease"),
        ("", ["order n1 move a n2", "settle"], "stopped", "not in use: it is stopped"),
        ("", ["cut n3"], "armed", "fed: no VM runs here"),
        ("", ["hang n3 vm-suspend", "cut n3"], "armed", "NOT fed: the node has no lease, and cannot confirm that its VMs"),
    ],
)
def test_status_shows_the_answer(options, events, device, line):
    teller = Teller()
    teller.play(["nodes 3", f"vms {options}", "boot", "settle", "vm create a on n3", "settle", *events, "advance 6s"])
    daemon = teller.w.daemons[3]
    shown = daemon.pump.core.status(daemon.now())["watchdog"]
    assert shown["device"] == device
    assert watchdog_text.status_line(shown).startswith(line)
