"""On Debian hosts, systemd supervises the keeper, and the keeper ends a service that is a systemd unit."""

from pathlib import Path

from lab import packages
from lab.cluster import Cluster, Host, wait_for
from lab.install.test_install import CLOUD_IP, found_cluster, moment, status
from lab.install.test_package import install
from lab.machine import LIMIT_S

KEEPER, DAEMON = "corolistener-keeper.service", "corolistener.service"


def pid(host: Host, unit: str) -> str:
    return host.show(unit, "MainPID")["MainPID"]


def keepers(host: Host) -> list[str]:
    return host.run(["pgrep", "-x", "corokeeper"], check=False).stdout.split()


def ended(host: Host) -> int:
    """Return when systemd last saw the manager end, in ns. Its ExecStopPost cannot record that: a kill may end it too."""
    lines = host.journal("-u", "manager", "--output=short-unix").splitlines()
    return int(float([line for line in lines if "]: Stopped " in line][-1].split()[0]) * 1e9)


def test_the_keeper_ends_the_unit_of_a_master_whose_daemon_is_gone(rack: Cluster, package: Path) -> None:
    first, second, _ = hosts = rack.add_hosts(3)
    found_cluster(hosts, package)
    wait_for(lambda: status(first).get("phase") == "settled", "the first host is master")
    for each in hosts:
        wait_for(lambda each=each: keepers(each) == [pid(each, KEEPER)], "only systemd's keeper runs")

    ended_first = pid(first, "manager")
    wait_for(lambda: "corolistener.service" in first.run(["busctl", "list"]).stdout, "the daemon asks the system bus")
    first.run(["kill", "-KILL", ended_first])
    wait_for(lambda: pid(first, "manager") not in ("0", ended_first), "the daemon has started the service again")
    wait_for(lambda: status(first).get("phase") == "settled", "the first host is still master")

    service, killed = pid(first, "manager"), pid(first, KEEPER)
    first.run(["systemctl", "kill", "--signal=KILL", KEEPER])
    wait_for(lambda: keepers(first) == [pid(first, KEEPER)] != [killed], "systemd has started the keeper again")
    first.run(["systemctl", "restart", DAEMON])
    wait_for(lambda: status(first).get("phase") == "settled", "the next daemon is master")
    assert pid(first, "manager") == service != "0"

    # No daemon follows, and `let-go` leaves the service to the expected one.
    first.run(["corolistener", "prepare-restart"])
    first.run(["systemctl", "stop", DAEMON])
    assert pid(first, "manager") == service
    wait_for(lambda: pid(second, "manager") != "0", "the second host runs the service", 2 * LIMIT_S)
    wait_for(lambda: not first.holds(CLOUD_IP), "the first host has dropped the cloud IP")
    assert moment(first, "started") < ended(first) < moment(second, "started")
    assert "ending the service" in first.journal("-u", KEEPER)


def test_only_a_working_daemon_replaces_the_keeper_and_only_by_a_working_one(
    rack: Cluster, package: Path, tmp_path: Path
) -> None:
    (host,) = rack.add_hosts(1)
    found_cluster([host], package)
    old = pid(host, KEEPER)
    signs = {
        "daemon/node/node.py": "lost_by_the_update",
        "cli/keeper.py": "keeper-outdated",
        "effects/keeper/holding.py": "keeper-outdated",
    }
    for number, (broken, sign) in enumerate(signs.items()):
        seen = host.journal("-u", DAEMON).count(sign)
        install(host, packages.repack(package, tmp_path / "broken.deb", f"99.{number}", broken))
        wait_for(lambda sign=sign, seen=seen: host.journal("-u", DAEMON).count(sign) > seen, sign, 2 * LIMIT_S)
        assert pid(host, KEEPER) == old

    install(host, package)
    wait_for(lambda: "keeper-replaced" in host.journal("-u", DAEMON), "the keeper is replaced")
    wait_for(lambda: keepers(host) == [pid(host, KEEPER)] != [old], "only the new keeper runs")

    old = pid(host, KEEPER)
    host.run(["dpkg-trigger", "--no-await", "/usr/bin/python3"])
    host.run(["dpkg", "--triggers-only", "corolistener"], timeout=packages.BUILD_LIMIT_S)
    wait_for(lambda: host.journal("-u", DAEMON).count("keeper-replaced") == 2, "a new Python replaces it too")
    assert pid(host, KEEPER) != old
