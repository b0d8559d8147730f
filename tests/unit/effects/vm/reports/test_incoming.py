"""What libvirt's events show about the guest of an incoming migration. tests/lab/vms/test_plain_libvirt.py has real ones."""

import asyncio
from types import SimpleNamespace

import libvirt
import pytest

from corolistener.effects.vm.reports.incoming import Incoming

STARTS = "2027-01-04 02:00:00.000+0000: starting up libvirt version: 9.0.0\n"
TERMINATES = "2027-01-04T02:00:01.000000Z qemu-system-x86_64: terminating on signal 15 from pid 7 (/usr/sbin/libvirtd)\n"
REJECTS = "2027-01-04T02:00:01.000000Z qemu-system-x86_64: load of migration failed: Input/output error\n"
ENDS = "2027-01-04 02:00:01.100+0000: shutting down, reason=failed\n"


def reported(logs, events, log=STARTS + TERMINATES + ENDS):
    (logs / "web.log").write_text(log)
    found = []
    later = []
    incoming = Incoming(found.append, later.append, str(logs))
    for each in events.split():
        if each == "reconnect":
            incoming.forget_all()
            continue
        event = getattr(libvirt, f"VIR_DOMAIN_EVENT_{each.partition('_')[0]}")
        detail = getattr(libvirt, f"VIR_DOMAIN_EVENT_{each}")
        incoming.on_libvirt_event(SimpleNamespace(kind="lifecycle", name="web", event=event, detail=detail))
    for work in later:
        asyncio.run(work)
    return [each.ran for each in found]


@pytest.mark.parametrize(
    ("events", "ran"),
    [
        ("STARTED_MIGRATED SUSPENDED_PAUSED STOPPED_FAILED", [False]),
        ("STARTED_MIGRATED RESUMED_MIGRATED SUSPENDED_PAUSED STOPPED_DESTROYED", [True]),
        ("STARTED_MIGRATED reconnect STOPPED_FAILED", []),
        ("STARTED_MIGRATED CRASHED_PANICKED STOPPED_CRASHED", []),
        ("STARTED_MIGRATED STARTED_FROM_SNAPSHOT STOPPED_FAILED", []),
        ("STARTED_MIGRATED STOPPED_FAILED reconnect", []),
        ("STARTED_MIGRATED STOPPED_FAILED STARTED_MIGRATED", []),
        ("STARTED_BOOTED STOPPED_FAILED", []),
    ],
)
def test_a_guest_has_not_run_only_if_no_event_can_be_missing(tmp_path, events, ran):
    assert reported(tmp_path, events) == ran


@pytest.mark.parametrize(
    ("log", "ran"),
    [(STARTS + REJECTS + ENDS, [False]), (STARTS + ENDS, []), (STARTS + TERMINATES + STARTS + ENDS, [])],
    ids=["rejected", "killed", "killed-after-an-earlier-exit"],
)
def test_a_qemu_that_was_killed_may_have_resumed_unheard(tmp_path, log, ran):
    assert reported(tmp_path, "STARTED_MIGRATED STOPPED_FAILED", log) == ran
