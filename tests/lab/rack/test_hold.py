"""No stall or crash of ours pauses the VM of the README's pair. test_rolling_upgrade.py has a bad update."""

import re
import time

from lab.rack.nfs_story import DAEMON, lose_daemon, problems, regain_daemon
from lab.rack.rack import on_all
from lab.rack.updates import KEEPER, PAST_PROOF_S, Watched, pid

KEEPER_MOST_KB = 20_000


def test_the_daemon_stalls_for_15_s(recipe):
    """The freezer also delays the signal of systemd's watchdog, as a stall for memory does."""
    before = Watched(recipe)
    before.holder.sh(f"""
        cd /sys/fs/cgroup/system.slice/{DAEMON}.service
        echo 1 >cgroup.freeze
        sleep 15
        echo 0 >cgroup.freeze
    """)
    recipe.settle()
    recipe.await_short_watchdogs()
    before.assert_never_paused()


def test_the_keeper_is_small_and_locked_in_memory(recipe):
    for node in recipe.nodes:
        rollup = node.sh(f"cat /proc/{pid(node, KEEPER)}/smaps_rollup")
        sizes = {name: int(kb) for name, kb in re.findall(r"(\w+):\s+(\d+) kB", rollup)}
        assert sizes["Rss"] < KEEPER_MOST_KB
        assert sizes["Locked"] > 0.95 * sizes["Pss"]


def test_killed_keepers_harm_nothing_and_their_successors_hold(recipe):
    before = Watched(recipe)
    (other,) = before.others
    killed = {node: pid(node, KEEPER) for node in recipe.nodes}
    on_all(recipe.nodes, lambda node: node.sh(f"systemctl kill --signal=KILL {KEEPER}"))
    time.sleep(recipe.short_watchdog_ms / 1000 + 5)
    for node, former in killed.items():
        assert node.sh("pgrep -x corokeeper") == pid(node, KEEPER) != former

    lose_daemon(before.holder)
    time.sleep(PAST_PROOF_S)
    assert "node-held" in problems(other)
    regain_daemon(before.holder)
    recipe.settle()
    before.assert_never_paused()
