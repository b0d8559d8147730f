"""How the limit for resyncs is divided. DRBD is a stand-in that copies rates to the peer; the rack has the real one."""

import asyncio
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from corolistener.core.model.mirrors import MIRRORS_MOST, Disk, Link
from corolistener.effects.mirror import pace, resource_file
from corolistener.effects.mirror.listing import Resource, parse_resources
from corolistener.effects.mirror.pace import UNPACED, Pace
from corolistener.effects.mirror.run_files import Record
from unit.effects.mirror.test_listing import RECORDED

pytestmark = pytest.mark.usefixtures("places")
SHOWN = """resource "mirror-{name}" {{
    net {{
        max-buffers     \t{buffers};
    }}
    _this_host {{
        volume 0 {{
            disk {{
                resync-rate     \t{0}k; # bytes/second
                c-fill-target   \t{1}s; # bytes
                c-max-rate      \t{3}k; # bytes/second
                c-min-rate      \t{2}k; # bytes/second
            }}
        }}
    }}
}}
"""


class Host:
    """Stands for the tools and the watch. `calls` has the verb of each call, and `order` the mirror of each new rate."""

    def __init__(self, mirrors="abc", limit=None):
        self.limit = limit
        self.records = {name: Record(name, name, slot, 1, 1, 1, 1, "fd00::1 fd00::2") for slot, name in enumerate(mirrors)}
        self.states = {name: Resource(disk=Disk.UP_TO_DATE, link=Link.CONNECTED) for name in mirrors}
        self.rates = dict.fromkeys(mirrors, UNPACED)
        self.buffers = dict.fromkeys(mirrors, resource_file.BUFFERS)
        self.peer = SimpleNamespace(rates={})
        self.no_listing = ""
        self.calls = []
        self.order = []
        self.restart()

    def restart(self):
        self.pace = Pace(self, self, lambda: self.limit)

    def resource_state(self, name):
        return self.states[name]

    async def run(self, _, verb, *words):
        self.calls.append(verb)
        values = [int(each.partition("=")[2]) for each in words if "=" in each]
        if verb == "disk-options":
            name = list(self.records)[int(words[0]) - 7400]
            self.order.append(name)
            self.rates[name] = pace.Rates(*values)
            if name in self.peer.rates:
                self.peer.rates[name] = self.rates[name]._replace(c_min_rate=self.peer.rates[name].c_min_rate)
        elif verb == "net-options":
            port = int(re.fullmatch(r"ipv6:\[fd00::2\]:(\d+)", words[0])[1])
            (self.buffers[list(self.records)[port - 7400]],) = values
        return "".join(SHOWN.format(*rates, name=name, buffers=self.buffers[name]) for name, rates in self.rates.items())

    def adjust(self, resyncing=None):
        """Return each mirror's MiB per second after a round."""
        if resyncing is not None:
            self.states = {name: replace(state, resyncing=name in resyncing) for name, state in self.states.items()}
        self.calls.clear()
        self.order.clear()
        asyncio.run(self.pace.adjust_rates())
        return [each.c_max_rate >> 10 for each in self.rates.values()]


def test_without_the_setting_drbd_gets_no_call():
    host = Host()
    host.adjust("ab")
    assert not host.calls


def test_drbd_9_gets_no_call(places):
    (places / "version").write_text("9.2.12\n")
    host = Host(limit=60)
    host.adjust("ab")
    assert not host.calls


def test_the_running_ones_share_the_limit_and_idle_ones_could_all_begin():
    host = Host(limit=60)
    assert host.adjust() == [20, 20, 20]
    assert host.adjust("c") == [20, 20, 60]
    assert host.adjust("ac") == [30, 20, 30]
    assert host.order == ["c", "a"]
    assert host.adjust("") == [20, 20, 20]
    assert "net-options" not in host.calls


@pytest.mark.parametrize("replication", ["VerifyS", "VerifyT"])
def test_a_verify_counts_like_a_resync(replication):
    host = Host(limit=60)
    (host.states["b"],) = parse_resources(RECORDED.replace("Established", replication)).values()
    assert not host.states["b"].resyncing
    assert host.adjust("a") == [30, 30, 20]


def test_a_steady_state_changes_nothing():
    host = Host(limit=1000)
    host.adjust("a")
    host.adjust()
    assert host.calls == ["show"]
    host.restart()
    host.adjust()
    assert host.calls == ["show"]
    host.adjust("")
    host.adjust()
    assert not host.calls


def test_a_single_resync_gets_what_a_high_rate_needs():
    host = Host(limit=1000)
    assert host.adjust("a") == [1000, 250, 250]
    assert host.rates["a"].c_min_rate == 0
    assert host.buffers == {"a": 51200, "b": 8000, "c": 8000}


def test_unsetting_brings_the_usual_options_back_even_after_a_restart():
    host = Host(limit=600)
    host.adjust("a")
    host.limit = None
    host.restart()
    host.adjust()
    assert set(host.rates.values()) == {UNPACED}
    assert set(host.buffers.values()) == {8000}
    host.adjust()
    assert not host.calls


def test_the_usual_rates_are_those_of_the_resource_file():
    assert resource_file.DISK.startswith("resync-rate 50M; c-fill-target 1M; c-min-rate 20M; c-max-rate 250M;")
    assert UNPACED.as_drbdsetup_options() == [
        "--resync-rate=51200",
        "--c-fill-target=2048",
        "--c-min-rate=20480",
        "--c-max-rate=256000",
    ]


def test_rates_that_a_new_connection_has_brought_are_lowered():
    host = Host(limit=60)
    host.states["a"].link = Link.WAITING
    host.adjust()
    host.states["a"].link = Link.CONNECTED
    host.rates["a"] = UNPACED
    assert host.adjust() == [20, 20, 20]


@pytest.mark.parametrize("limits", [(10, 60), (60, 10), (10, None), (None, 10)], ids=str)
def test_two_hosts_settle_on_the_lower_share(limits):
    first, second = (Host("a", limit) for limit in limits)
    first.peer = second
    second.peer = first
    for _ in range(3):
        rates = first.adjust("a") + second.adjust("a")
    assert rates == [10, 10]
    assert not first.order + second.order


def test_a_frozen_or_diskless_mirror_gets_no_call():
    host = Host(limit=60)
    host.states["a"].frozen = True
    host.states["b"].disk = Disk.DISKLESS
    assert host.adjust() == [250, 250, 20]


def test_the_shares_use_most_of_the_limit_and_seldom_change():
    shares = {count: pace.bandwidth_share_kib(100, count) for count in range(1, MIRRORS_MOST + 1)}
    assert all(0.8 * (100 << 10) <= count * share <= 100 << 10 for count, share in shares.items())
    assert len(set(shares.values())) < 30
    assert pace.bandwidth_share_kib(1, MIRRORS_MOST) == pace.LEAST_KIB
