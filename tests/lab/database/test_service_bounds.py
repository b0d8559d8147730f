"""The service ends in time even if its stop hangs, and a daemon that cannot start releases everything: safety rule 4."""

import signal

from lab import beats
from lab.cluster import SEED, Node, daemon_argv, stays, wait_for
from lab.conftest import MakeCluster
from lab.stories import CALM, FENCING, PATIENT, QUICK, everything, masters_in_log, noted, nothing, settled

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


def test_the_master_goes_on_with_the_last_good_settings(make_cluster: MakeCluster) -> None:
    """After a typing error and a restart nothing moves. The error is reported until the settings can be used again."""
    cluster = make_cluster(settings=RESTARTS, **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes)
    cluster.start_daemons()
    settled(cluster, n4)
    good = spoil(n4)
    restart(n4)
    n4.start_daemon()
    [told] = wait_for(lambda: noted(n4, "settings-unusable"), "what is wrong with the settings is told")
    assert "corolistener.toml" in told, told
    settled(cluster, n4)
    stays(lambda: everything(n4) and nothing(n2) and nothing(n8), "n4 is master with everything", 3)
    assert [run.node for run in beats.executions(cluster.nodes)] == [4], (
        "one process of the service, from the first to the last"
    )
    assert masters_in_log(n2) == masters_in_log(n8) == [4]
    n4.path(SETTINGS).write_text(good)
    n4.send("daemon", signal.SIGHUP)
    wait_for(lambda: n4.cli("check", check=False).returncode in (0, 1) and noted(n4, "settings"), "the settings are read anew")
    settled(cluster, n4)


def test_a_slow_status_hook_does_not_delay_a_restart(make_cluster: MakeCluster) -> None:
    """The hook never answers. The new daemon goes on without it, as master with the same service."""
    cluster = make_cluster(settings={"fencing": RESTARTS["fencing"] | {"restart_ms": 9000}}, **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    cluster.start_daemons()
    settled(cluster, n4)
    at_the_start = noted(n2, "absent") + noted(n8, "absent")  # a daemon that starts last is missed
    service, hook = n4.service_log(), n4.path("/etc/corolistener/service")
    hook.write_text(hook.read_text().replace("    status)\n", "    status)\n        chrt -p $$ >>/run/lab/policy; sleep 60\n"))
    restart(n4)
    n4.start_daemon()
    wait_for(lambda: len(noted(n4, "lease-gained")) > 1, "the new daemon has a lease")
    settled(cluster, n4)
    assert noted(n2, "absent") + noted(n8, "absent") == at_the_start
    assert n4.service_log() == service
    assert "SCHED_OTHER" in n4.path("/run/lab/policy").read_text(), "the hook has not inherited the daemon's priority"


def test_without_good_settings_the_daemon_lets_go_and_says_so(make_cluster: MakeCluster) -> None:
    """Without last good settings the daemon releases what its predecessor held and exits with 78. The others do not wait."""
    cluster = make_cluster(settings=RESTARTS, **CALM, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes)
    cluster.start_daemons()
    settled(cluster, n4)
    good = spoil(n4)
    n4.path(LAST_GOOD).unlink()
    restart(n4)
    assert everything(n4), "kept for the next process"
    done = n4.run(daemon_argv("run"), check=False)
    assert done.returncode == 78, done.stderr
    assert nothing(n4)
    settled(cluster, n2, [n2, n8])
    assert noted(n2, "vacated", node=4)
    assert noted(n8, "vacated", node=4)
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]
    n4.path(SETTINGS).write_text(good)
    n4.start_daemon()
    settled(cluster, n2)
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]


def test_a_stop_of_twelve_seconds_ends_before_the_service_starts_elsewhere(make_cluster: MakeCluster) -> None:
    """The master's link is cut. Its service must not run for longer than the others wait, so it is killed."""
    cluster = make_cluster(settings=FENCING, **QUICK, **SEED)
    n2, n4, n8 = cluster.nodes
    beats.install(cluster.nodes, stop_s=12)
    cluster.start_daemons()
    settled(cluster, n4)
    n4.cut()
    wait_for(lambda: noted(n4, "service-killed"), "the stop takes too long")
    settled(cluster, n2, [n2, n8])
    wait_for(lambda: nothing(n4), "n4 holds nothing")
    assert noted(n4, "service-stopped")
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]
    n4.heal()
    settled(cluster, n2)
    assert beats.one_after_the_other(cluster.nodes) == [4, 2]


def test_the_next_daemon_finishes_a_stop_although_the_hook_gives_no_status(make_cluster: MakeCluster) -> None:
    """The daemon has ended after it released the lock, and before it stopped the service."""
    cluster = make_cluster(nodes=1, daemons=True)
    [node] = cluster.nodes
    settled(cluster, node)
    restart(node)
    node.path("/tmp/.lock.vmmgr.service").unlink()
    node.stop_corosync()
    hook = node.path("/etc/corolistener/service")
    first, rest = hook.read_text().split("\n", 1)
    hook.write_text(f'{first}\n[ "${{COROLISTENER_ACTION-}}" != status ] || exit 1\n{rest}')
    assert node.service_running()
    node.start_daemon()
    wait_for(lambda: noted(node, "service-status-unknown"), "the hook fails")
    wait_for(lambda: nothing(node), "the service is stopped")
