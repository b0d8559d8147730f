"""What libvirt's events show about the guest of an incoming migration. tests/lab/vms/test_plain_libvirt.py has real ones."""

from types import SimpleNamespace

import libvirt
import pytest

from corolistener.effects.vm.reports.incoming import Incoming


def reported(events):
    found = []
    incoming = Incoming(found.append)
    for each in events.split():
        if each == "reconnect":
            incoming.forget_all()
            continue
        event = getattr(libvirt, f"VIR_DOMAIN_EVENT_{each.partition('_')[0]}")
        detail = getattr(libvirt, f"VIR_DOMAIN_EVENT_{each}")
        incoming.hear(SimpleNamespace(kind="lifecycle", name="web", event=event, detail=detail))
    return [each.ran for each in found]


@pytest.mark.parametrize(
    ("events", "ran"),
    [
        ("STARTED_MIGRATED SUSPENDED_PAUSED STOPPED_FAILED", [False]),
        ("STARTED_MIGRATED RESUMED_MIGRATED SUSPENDED_PAUSED STOPPED_DESTROYED", [True]),
        ("STARTED_MIGRATED reconnect STOPPED_FAILED", []),
        ("STARTED_MIGRATED CRASHED_PANICKED STOPPED_CRASHED", []),
        ("STARTED_MIGRATED STARTED_FROM_SNAPSHOT STOPPED_FAILED", []),
        ("STARTED_BOOTED STOPPED_FAILED", []),
    ],
)
def test_a_guest_has_not_run_only_if_no_event_can_be_missing(events, ran):
    assert reported(events) == ran
