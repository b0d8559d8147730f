"""The README's pair with the package: no stall, crash or bad update of ours pauses the VM. The tests share one rack."""

import json
import re
import time

import pytest

from lab.rack.rack import on_all
from lab.rack.recipe import Recipe
from lab.rack.test_isolation import Before, problems
from lab.rack.updates import DAEMON, KEEPER, Feeds, Watched, await_new_keepers, install, install_in_turn, offer, pid

PAST_SHORT_WATCHDOG_S = 25
PAST_USUAL_WATCHDOG_S = 130
"""A planned restart of the daemon sets the usual timeout."""
KEEPER_MOST_KB = 20_000


@pytest.fixture(scope="module")
def founded(package):
    with Recipe(package) as rack:
        offer(rack, package)
        rack.found()
        yield rack


@pytest.fixture
def real(founded):
    founded.repair()
    founded.await_short_watchdogs()
    yield founded
    founded.witness.assert_no_step_back()


def keepers(rack):
    return [pid(node, KEEPER) for node in rack.nodes]


def said_status(node):
    return node.sh("corolistener status", check=False)


def lose_daemon(node):
    """Let the daemon crash, and fail to start until the next boot or `regain_daemon`. The watchdog keeps its timeout."""
    node.sh(f"""
        mkdir -p /run/systemd/system/{DAEMON}.service.d
        printf '[Service]\\nExecStart=\\nExecStart=false\\n' >/run/systemd/system/{DAEMON}.service.d/fails.conf
        systemctl daemon-reload
        systemctl kill --kill-whom=main --signal=KILL {DAEMON}
    """)


def regain_daemon(node):
    node.sh(f"rm /run/systemd/system/{DAEMON}.service.d/fails.conf; systemctl daemon-reload; systemctl restart {DAEMON}")


def test_the_daemon_stalls_for_15_s(real):
    """The freezer also delays the signal of systemd's watchdog, as a stall for memory does."""
    before = Watched(real)
    before.holder.sh(f"""
        cd /sys/fs/cgroup/system.slice/{DAEMON}.service
        echo 1 >cgroup.freeze
        sleep 15
        echo 0 >cgroup.freeze
    """)
    real.settle()
    real.await_short_watchdogs()
    before.assert_never_paused()


def test_the_keeper_is_small_and_locked_in_memory(real):
    for node in real.nodes:
        sizes = {
            name: int(kb)
            for name, kb in re.findall(r"(\w+):\s+(\d+) kB", node.sh(f"cat /proc/{pid(node, KEEPER)}/smaps_rollup"))
        }
        print(f"the keeper of {node.name}, in kB: {sizes}")
        assert sizes["Rss"] < KEEPER_MOST_KB
        assert sizes["Locked"] > 0.95 * sizes["Pss"]


def test_killed_keepers_harm_nothing_and_their_successors_hold(real):
    before = Watched(real)
    (other,) = before.others
    killed = keepers(real)
    on_all(real.nodes, lambda node: node.sh(f"systemctl kill --signal=KILL {KEEPER}"))
    time.sleep(PAST_SHORT_WATCHDOG_S)
    for node, former in zip(real.nodes, killed, strict=True):
        assert node.sh("pgrep -x corokeeper") == pid(node, KEEPER) != former

    lose_daemon(before.holder)
    time.sleep(PAST_SHORT_WATCHDOG_S)
    assert "node-held" in problems(other)
    regain_daemon(before.holder)
    real.settle()
    before.assert_never_paused()


def test_an_update_breaks_an_import_on_both_hosts_and_the_former_package_returns(real):
    before = Watched(real)
    (other,) = before.others
    old = keepers(real)
    on_all(real.nodes, lambda node: install(node, "broken"))
    time.sleep(PAST_USUAL_WATCHDOG_S)
    before.assert_never_paused()
    assert "the VMs on this host are held" in said_status(before.holder)

    install(other, "good")
    real.wait_for(lambda: other.succeeds("corolistener status") and "node-held" in problems(other), "one daemon works", 120)
    time.sleep(PAST_SHORT_WATCHDOG_S)
    assert keepers(real) == old, "the hold needs both keepers"

    install(before.holder, "good")
    await_new_keepers(real)
    assert all(new not in (former, "0") for new, former in zip(keepers(real), old, strict=True))
    before.assert_never_paused()


def timeout_ms(node):
    return int(node.sh("grep -aoP 'timeout_ms\": ?\\K[0-9]+' /run/corolistener/hold/feeding").split()[0])


def priorities(node):
    return set(node.sh("ps -L -o rtprio= -C corokeeper,watchdog-holder").split())


def test_an_update_breaks_one_host_after_the_other(real):
    """The second host cannot commit the long timeout yet. Its keeper shares one core with a daemon that keeps restarting."""
    before = Watched(real)
    (first,) = before.others
    second = before.holder
    feeds = Feeds(second)
    install_in_turn([first, second], "broken")
    time.sleep(PAST_USUAL_WATCHDOG_S)
    before.assert_never_paused()
    feeds.report()
    print(second.sh(f"journalctl -u {KEEPER} --since @{before.at:.0f}"))
    assert "the VMs on this host are held" in said_status(second)
    assert timeout_ms(second) == real.short_watchdog_ms
    assert priorities(second) == {"2"}

    on_all(real.nodes, lambda node: install(node, "good"))
    await_new_keepers(real)
    before.assert_never_paused()


def test_after_a_boot_with_the_broken_package_an_operator_starts_the_vm(real):
    """A second fault ends the hold: the other host loses its power."""
    before = Before(real)
    holder = before.holder
    (other,) = before.others
    on_all(real.nodes, lambda node: install(node, "broken"))
    other.power_off()
    real.wait_for(lambda: "resets this host in" in said_status(holder), "the reset is announced", 60)
    real.wait_for(lambda: holder in before.reset(), "the watchdog resets the host", 200)
    holder.await_up()
    real.wait_for(lambda: holder.succeeds(real.storage.reach), "the share is mounted")
    assert "last reset:" in said_status(holder)

    way_out = "truncate -s 0 '/var/lib/corolistener/managed'"
    assert way_out in holder.sh("virsh start web", check=False)
    holder.sh(f"systemctl disable --now {DAEMON}; {way_out}; virsh start web")
    before.await_boot_of_guest()

    other.power_up()
    other.await_up()
    other.sh(f"systemctl disable --now {DAEMON}")
    on_all(real.nodes, lambda node: install(node, "good"))
    holder.sh("virsh destroy web")
    on_all(real.nodes, lambda node: node.sh(f"systemctl enable --now {DAEMON}"))
    await_new_keepers(real)
    assert real.witness.counts.starts == before.starts + 2
    assert json.loads(holder.sh("corolistener status --json 2>/dev/null"))["last_reset"]
