"""When a running mirror gets the large activity log. DRBD is a stand-in; the rack has the real one."""

import asyncio
from dataclasses import replace

import pytest

from corolistener.core.model.mirrors import Disk, Link
from corolistener.effects.mirror import activity_log, effect, latency
from corolistener.effects.mirror.listing import Resource
from corolistener.effects.mirror.run_files import Record
from corolistener.effects.mirror.tools import mirror_error
from effects.mirror.test_effect import SITE
from effects.mirror.test_pace import SHOWN

WHOLE = Resource(primary=True, disk=Disk.UP_TO_DATE, link=Link.CONNECTED, peer_disk=Disk.UP_TO_DATE)
SMALL = 1237
LARGE = 6433


class Host:
    """Stands for the tools, the watch and the device's counters. `refusals`: how often DRBD refuses the first mirror."""

    def __init__(self):
        self.records = {name: Record(name, name, slot, 1, 1, 1, 1) for slot, name in enumerate("ab")}
        self.extents = dict.fromkeys(self.records, SMALL)
        self.state = WHOLE
        self.ends_writes = False
        self.write_ms = 0
        self.refusals = 0
        self.changes = []

    def resource_state(self, _):
        return self.state

    async def await_fresh_listing(self):
        if self.ends_writes:
            self.write_ms += 1

    def read_counters(self, _):
        return latency.Counters(1, self.write_ms, 1, 8)

    async def run(self, _, verb, *words):
        if verb == "show":
            shown = (SHOWN.format(1, 1, 1, 1, name=name, buffers=f"1; al-extents {n}") for name, n in self.extents.items())
            return "".join(shown)
        name = "ab"[int(words[0]) - 7400]
        self.changes.append(name)
        if name == "a" and self.refusals:
            self.refusals -= 1
            raise mirror_error("Try again without changing current al-extents setting")
        self.extents[name] = int(words[1].removeprefix("--al-extents="))
        return ""


@pytest.fixture
def host(places, monkeypatch):
    made = Host()
    monkeypatch.setattr(latency, "read_counters", made.read_counters)
    monkeypatch.setattr(effect, "AGAIN_S", 0)
    return made


def try_once(host):
    asyncio.run(activity_log.enlarge_if_safe(host, host, "a"))
    return host.extents["a"]


def run_until_done(host):
    daemon = effect.MirrorEffect(SITE, print, pytest.fail)
    daemon._tools = host
    daemon._watch = host
    daemon._small_logs = {*host.records, "removed"}
    asyncio.run(asyncio.wait_for(daemon._enlarge_inherited_logs(), 30))


@pytest.mark.parametrize(
    "changes",
    [
        {"link": Link.ALONE, "peer_disk": Disk.UNKNOWN},
        {"peer_disk": Disk.DISKLESS},
        {"peer_disk": Disk.INCONSISTENT, "resyncing": True},
        {"behind": 4096},
        {"verifying": True},
        {"frozen": True},
    ],
    ids=["alone", "failed-peer", "resync", "differences", "scrub", "frozen"],
)
def test_only_the_log_of_a_whole_mirror_is_emptied(host, changes):
    host.state = replace(WHOLE, **changes)
    assert try_once(host) == SMALL
    host.state = WHOLE
    assert try_once(host) == LARGE


def test_drbd_does_not_wait_for_a_stuck_request(host):
    host.state = replace(WHOLE, requests_wait=True)
    assert try_once(host) == SMALL
    host.ends_writes = True
    assert try_once(host) == LARGE


def test_a_refusal_is_retried_and_delays_no_other_mirror(host):
    host.refusals = 2
    run_until_done(host)
    assert host.changes == ["a", "b", "a", "a"]
    assert host.extents == {"a": LARGE, "b": LARGE}


def test_a_large_log_gets_no_call(host):
    host.extents["a"] = LARGE
    run_until_done(host)
    assert host.changes == ["b"]


def test_drbd_9_gets_no_call(host, places):
    (places / "version").write_text("9.2.0\n")
    run_until_done(host)
    assert not host.changes
