"""On Debian hosts, `settings set --restart` restarts one daemon after the other, and nothing else."""

import re
from pathlib import Path

from lab.cluster import Cluster, wait_for
from lab.install.test_install import CLOUD_IP, found_cluster, install, invitation, members, status
from lab.install.test_keeper_systemd import DAEMON, pid
from lab.machine import LIMIT_S


def test_the_daemons_restart_in_turn_and_a_token_survives(rack: Cluster, package: Path) -> None:
    first, second, third, fourth = rack.add_hosts(4)
    found_cluster(hosts := [first, second, third], package)
    wait_for(lambda: status(first).get("phase") == "settled" and members(first) == 3, "the first host is master")
    _, token = invitation(second.run(["corolistener", "init"]).stdout)
    service, daemons = pid(first, "manager"), [pid(each, DAEMON) for each in hosts]

    second.run(["corolistener", "settings", "set", "store.retention_days=30"])
    assert [pid(each, DAEMON) for each in hosts] == daemons, "no restart without consent"
    said = second.run(["corolistener", "settings", "set", "store.retention_days=31", "--restart"], timeout=3 * LIMIT_S).stdout
    print(said)
    names = [status(each)["node"]["name"] for each in (second, third, first)]
    assert re.findall(r"restarting the daemon on (\S+)", said) == names, said
    assert {pid(each, DAEMON) for each in hosts}.isdisjoint(daemons)
    assert (pid(first, "manager"), first.holds(CLOUD_IP)) == (service, True)
    assert second.run(["corolistener", "settings", "restart"]).stdout == "no daemon waits for a restart\n"

    install(fourth, package)
    fourth.run(["corolistener", "join", second.address], input=token)
    wait_for(lambda: members(first) == 4, "the fourth host has joined")
