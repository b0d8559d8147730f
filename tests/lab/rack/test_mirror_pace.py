"""`vms.resync_bandwidth_mib` on two real kernels. DRBD's own options are the judge, because the rack's speed varies."""

import re

import pytest

from corolistener.effects.mirror import names
from lab.machine import poll
from lab.rack.bare_pair import BarePair
from lab.rack.mirror_agent import LIMIT
from lab.rack.rack import on_all

OPTIONS = ("resync-rate", "c-fill-target", "c-min-rate", "c-max-rate", "max-buffers", "fencing", "on-io-error", "shared-secret")


@pytest.fixture(scope="module")
def pair():
    with BarePair() as made:
        yield made


def limit(pair, mib):
    script = f"echo {mib} >{LIMIT}.new; mv {LIMIT}.new {LIMIT}" if mib else f"rm {LIMIT}"
    on_all(pair.hosts, lambda host: host.sh(script))


def options(pair):
    """Return the values of each option, for the first host's mirrors by name, and then for the second's."""
    show = "for each in $(drbdsetup status | grep -o '^[^ ]*' | sort); do drbdsetup show $each --show-defaults; done"
    shown = "".join(host.sh(show) for host in pair.hosts)
    return {name: re.findall(rf"\s{name}\s+([^;]+);", shown) for name in OPTIONS}


def await_rates(pair, *kib):
    wanted = [f"{each}k" for each in kib] * 2
    assert poll(lambda: options(pair)["c-max-rate"] == wanted, 40, 0.5), f"{options(pair)}\n{pair.hosts[0].tail()}"


def pause(pair, rows, verb="pause-sync"):
    """A paused resync keeps its share, and lasts as long as the test needs it."""
    pair.hosts[1].sh("; ".join(f"drbdsetup {verb} {names.drbd_minor(row.slot)}" for row in rows))


def begin_resyncs(pair, rows):
    first, second = pair.hosts
    pause(pair, rows)
    first.do_all(rows, "permit")
    second.sh("; ".join(f"drbdsetup invalidate {names.drbd_minor(row.slot)}" for row in rows))


def finish(pair, row):
    pause(pair, [row], "resume-sync")
    pair.hosts[0].until(row, lambda copy: copy.peer_good and not copy.resyncing)


def test_the_resyncs_of_a_host_share_the_limit(pair):
    first, second = pair.hosts
    rows = pair.create([pair.row(name, slot) for slot, name in enumerate("abc")])
    before = options(pair)
    assert before["c-max-rate"] == ["256000k"] * 6

    limit(pair, 12)
    await_rates(pair, 4096, 4096, 4096)
    begin_resyncs(pair, rows[:2])
    await_rates(pair, 6144, 6144, 4096)
    finish(pair, rows[0])
    await_rates(pair, 4096, 12288, 4096)

    limit(pair, 1000)
    await_rates(pair, 4096, 1024000, 4096)
    assert poll(lambda: options(pair)["max-buffers"] == ["8000", "51200", "8000"] * 2, 40, 0.5), options(pair)
    assert options(pair)["c-min-rate"][1::3] == ["0k", "0k"]

    on_all(pair.hosts, lambda host: host.sh("kill -9 $(cat /run/agent.pid); rm /run/agent.pid"))
    limit(pair, None)
    on_all(pair.hosts, lambda host: host.start())
    assert poll(lambda: options(pair) == before, 40, 0.5), options(pair)
    finish(pair, rows[1])
    assert first.sh("dmesg | grep -c 'Handshake successful'").strip() == "3"
    assert not first.sh("cat /run/agent.log") + second.sh("cat /run/agent.log")
