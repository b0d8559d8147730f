"""The service ends in time even if its stop hangs, and a daemon that cannot start releases everything: safety rule 4."""

import signal

from lab import beats
from lab.cluster import SEED, Node, daemon_argv, wait_for
from lab.conftest import MakeCluster
from lab.stories import CALM, FENCING, PATIENT, QUICK, await_settled, everything, holds_nothing, masters_in_log, noted

SETTINGS = "/etc/corolistener/corolistener.toml"
LAST_GOOD = "/var/lib/corolistener/last-good-settings.json"
RESTARTS = {"fencing": FENCING["fencing"] | PATIENT}


def restart(node: Node) -> None:
    """Stop the daemon as `systemctl restart corolistener` does."""
    node.cli("prepare-restart")
    node.stop_daemon()


def spoil(node: Node) -> str:
    """Put a typing error into the settings. Return the previous text."""
    path = node.path(SETTINGS)
    before = path.read_text()
    path.write_text(before.replace("[service]", "[service", 1))
    return before


def prepend_to_status(node: Node, commands: str) -> None:
    """Let the service's hook run these commands when the daemon, and not the test, asks for the status."""
    hook = node.path("/etc/corolistener/service")
    first, rest = hook.read_text().split("\n", 1)
    hook.write_text(f'{first}\nif [ "${{COROLISTENER_ACTION-}}" = status ]; then {commands}; fi\n{rest}')


def test_a_restart_moves_nothing_despite_a_typing_error_and_a_hanging_status_hook(make_cluster: MakeCluster) -> None:
    """The new daemon has the last good settings, and does not wait for the hook. It stays master with the same service."""
    cluster = make_cluster(settings={"fencing": RESTARTS["fencing"] | {"restart_ms": 9000}}, **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes)
    cluster.start_daemons()
    await_settled(cluster, n4)
    at_the_start = noted(n2, "absent") + noted(n8, "absent")  # a daemon that starts last is missed
    good = spoil(n4)
    prepend_to_status(n4, "chrt -p $$ >>/run/lab/policy; sleep 60")
    restart(n4)
    n4.start_daemon()
    [told] = wait_for(lambda: noted(n4, "settings-unusable"), "what is wrong with the settings is told")
    assert "corolistener.toml" in told, told
    wait_for(lambda: len(noted(n4, "lease-gained")) > 1, "the new daemon has a lease")
    await_settled(cluster, n4)
    assert noted(n2, "absent") + noted(n8, "absent") == at_the_start
    assert [run.node for run in beats.executions(cluster.nodes)] == [4]
    assert masters_in_log(n2) == masters_in_log(n8) == [4]
    assert "SCHED_OTHER" in n4.path("/run/lab/policy").read_text(), "the hook has not inherited the daemon's priority"
    before = len(noted(n4, "settings"))
    n4.path(SETTINGS).write_text(good)
    n4.send("daemon", signal.SIGHUP)
    wait_for(lambda: len(noted(n4, "settings")) > before, "the settings are read anew")


def test_without_good_settings_the_daemon_lets_go_and_says_so(make_cluster: MakeCluster) -> None:
    """Without last good settings the daemon releases what its predecessor held and exits with 78. The others do not wait."""
    cluster = make_cluster(settings=RESTARTS, **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes)
    cluster.start_daemons()
    await_settled(cluster, n4)
    good = spoil(n4)
    n4.path(LAST_GOOD).unlink()
    restart(n4)
    assert everything(n4), "kept for the next process"
    done = n4.run(daemon_argv("run"), check=False)
    assert done.returncode == 78, done.stderr
    assert holds_nothing(n4)
    await_settled(cluster, n2, [n2, n8])
    assert noted(n2, "vacated", node=4)
    assert noted(n8, "vacated", node=4)
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]
    n4.path(SETTINGS).write_text(good)
    n4.start_daemon()
    await_settled(cluster, n2)
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]


def test_a_stop_of_twelve_seconds_ends_before_the_service_starts_elsewhere(make_cluster: MakeCluster) -> None:
    """The master's link is cut. Its service must not run for longer than the others wait, so it is killed."""
    cluster = make_cluster(settings=FENCING, **QUICK, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes, stop_s=12)
    cluster.start_daemons()
    await_settled(cluster, n4)
    n4.cut()
    wait_for(lambda: noted(n4, "service-killed"), "the stop takes too long")
    await_settled(cluster, n2, [n2, n8])
    wait_for(lambda: holds_nothing(n4), "n4 holds nothing")
    assert noted(n4, "service-stopped")
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]
    n4.heal()
    await_settled(cluster, n2)
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]


def test_the_next_daemon_finishes_a_stop_although_the_hook_gives_no_status(make_cluster: MakeCluster) -> None:
    """The daemon has ended after it released the lock, and before it stopped the service."""
    cluster = make_cluster(nodes=1, daemons=True)
    [node] = cluster.nodes
    await_settled(cluster, node)
    restart(node)
    node.path("/tmp/.lock.vmmgr.service").unlink()
    node.stop_corosync()
    prepend_to_status(node, "exit 1")
    assert node.service_running()
    node.start_daemon()
    wait_for(lambda: noted(node, "service-status-unknown"), "the hook fails")
    wait_for(lambda: holds_nothing(node), "the service is stopped")
