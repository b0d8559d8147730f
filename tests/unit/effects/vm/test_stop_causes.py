"""Tests how the daemon decides whether a user stopped an instance on purpose."""

import libvirt
import pytest

from corolistener.effects.vm.stop_causes import STOPPED_S, Ends
from corolistener.ids import VmName

WEB = VmName("web")
GUEST, HOST = libvirt.VIR_DOMAIN_EVENT_SHUTDOWN_GUEST, libvirt.VIR_DOMAIN_EVENT_SHUTDOWN_HOST


class Watch:
    now = 0.0


@pytest.fixture
def watch() -> Watch:
    return Watch()


@pytest.fixture
def ends(watch: Watch) -> Ends:
    return Ends(lambda: watch.now)


@pytest.mark.parametrize(
    ("turned_off", "how", "by_user"),
    [
        (GUEST, "SHUTDOWN", True),
        (HOST, "SHUTDOWN", False),
        (None, "SHUTDOWN", True),  # Xen gives no details
        (None, "DESTROYED", True),
        (HOST, "DESTROYED", True),
        (None, "SAVED", True),
        (None, "CRASHED", False),
        (None, "FAILED", False),
        (None, "MIGRATED", False),
    ],
)
def test_how_it_ended(ends: Ends, turned_off: int | None, how: str, by_user: bool) -> None:
    if turned_off is not None:
        ends.on_shutdown_event(WEB, turned_off)
    ends.on_stopped_event(WEB, getattr(libvirt, f"VIR_DOMAIN_EVENT_STOPPED_{how}"))
    assert ends.pop_stopped_by_user(WEB) is by_user
    assert ends.pop_stopped_by_user(WEB) is None, "it is told once"


def test_what_we_asked_for_is_ours(ends: Ends, watch: Watch) -> None:
    ends.record_own_stop_request(WEB)
    watch.now = 1e6
    ends.on_stopped_event(WEB, libvirt.VIR_DOMAIN_EVENT_STOPPED_DESTROYED)
    assert ends.pop_stopped_by_user(WEB) is False
    ends.record_own_stop_request(WEB, STOPPED_S)
    watch.now += STOPPED_S + 1
    ends.on_stopped_event(WEB, libvirt.VIR_DOMAIN_EVENT_STOPPED_DESTROYED)
    assert ends.pop_stopped_by_user(WEB) is True, "that was long ago"


def test_a_system_that_was_asked_and_took_its_time(ends: Ends, watch: Watch) -> None:
    ends.set_power_button_pressed(WEB, True)
    watch.now += 900
    ends.on_shutdown_event(WEB, GUEST)
    ends.on_stopped_event(WEB, libvirt.VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN)
    assert ends.pop_stopped_by_user(WEB) is False
    ends.set_power_button_pressed(WEB, True)
    ends.record_own_start(WEB)
    ends.on_stopped_event(WEB, libvirt.VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN)
    assert ends.pop_stopped_by_user(WEB) is True, "another copy"


def test_a_press_of_the_button_explains_no_destroy(ends):
    ends.set_power_button_pressed(WEB, True)
    ends.on_stopped_event(WEB, libvirt.VIR_DOMAIN_EVENT_STOPPED_DESTROYED)
    assert ends.pop_stopped_by_user(WEB) is True


def test_our_stop_of_an_instance_that_has_migrated_away_does_not_explain_the_end_of_the_next(ends):
    ends.on_stopped_event(WEB, libvirt.VIR_DOMAIN_EVENT_STOPPED_MIGRATED)
    ends.record_own_stop_request(WEB)
    ends.record_own_stop_request(WEB, STOPPED_S)
    ends.forget_finished_stop_request(WEB)
    ends.on_stopped_event(WEB, libvirt.VIR_DOMAIN_EVENT_STOPPED_DESTROYED)
    assert ends.pop_stopped_by_user(WEB)
