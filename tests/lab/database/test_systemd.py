"""The database on whole Debian hosts: from the packages, with Debian's unit for PostgreSQL."""

from pathlib import Path

import pytest

from lab import debian_postgres as debian
from lab.cluster import Cluster, Host, wait_for
from lab.debian_postgres import LIMIT_S, count_rows, sql
from lab.install.test_install import CLOUD_IP, init_without_vms, install, invitation

UNIT = f"postgresql@{debian.VERSION}-main.service"
pytestmark = pytest.mark.hosts


def replicated(rack: Cluster, package: Path) -> list[Host]:
    """Make a cluster of three hosts with a synchronous database, as the manual says. The first is the master."""
    hosts = rack.add_hosts(3, "postgresql")
    for host in hosts:
        host.run(["pg_dropcluster", "--stop", debian.VERSION, "main"])  # each real installation has its own identifier
        host.run(["pg_createcluster", "--start", debian.VERSION, "main", "--", "--no-sync"])
        install(host, package)
        _route(host)
    words, token = invitation(hosts[0].run(init_without_vms().split()).stdout)
    for host in hosts[1:]:
        host.run(words, input=token)
    wait_for(lambda: hosts[0].holds(CLOUD_IP), "the master holds the address", LIMIT_S)
    sql(hosts[0], "create table rows as select 1 n")
    for host in hosts:
        host.run(["corolistener", "database", "setup", "--synchronous"], timeout=LIMIT_S)
    return hosts


def _route(host: Host) -> None:
    """The manual's cloud IP is outside the lab's network, but the standbys must reach it."""
    host.run(["ip", "route", "replace", CLOUD_IP, "dev", "vmbr0"])


def boot(host: Host) -> None:
    """Wait for the end of a poweroff, and switch the host on again."""
    wait_for(lambda: not host.on, "the host is off", LIMIT_S)
    host.power_down()
    host.power_on()
    _route(host)


def successor(hosts: list[Host]) -> Host:
    """Wait until one of these hosts has committed a row."""
    insert = "insert into rows values (2) returning n"
    found: Host = wait_for(lambda: next((it for it in hosts if sql(it, insert, check=False)), None), "a new primary", LIMIT_S)
    return found


def test_a_package_update_and_a_poweroff_of_the_master(rack: Cluster, package: Path) -> None:
    first, *others = hosts = replicated(rack, package)
    assert "error    database" not in first.run(["corolistener", "check"], check=False).stdout
    for host in hosts:  # an update stops all clusters, and starts only those that are marked `auto`
        host.run(["systemctl", "stop", UNIT])
    assert successor(hosts) is first
    wait_for(lambda: all(count_rows(host) == "2" for host in hosts), "all servers run again", LIMIT_S)
    wait_for(lambda: all(host.show(UNIT, "ActiveState")["ActiveState"] == "active" for host in hosts), "units run", LIMIT_S)

    first.run(["systemctl", "poweroff"], check=False)
    assert count_rows(successor(others)) == "3"
    boot(first)
    wait_for(lambda: count_rows(first) == "3", "the former master follows", LIMIT_S)
    said = first.run(["sh", "-c", "cat /var/log/corolistener.log; journalctl -u corolistener"], check=False).stdout
    assert "the machine is shutting down" in said, "the hook has not waited for a start that systemd refuses"
    assert "service-killed" not in said
    assert first.run(["corolistener", "database", "kept"]).stdout == "nothing is kept\n"
