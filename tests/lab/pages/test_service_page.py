"""Plays docs/reference/service.md on Debian hosts, with a real unit."""

from pathlib import Path

from lab import manual
from lab.cluster import Cluster, Host, wait_for
from lab.install.test_install import SERVICE, install, invitation, status
from lab.texts import CLOUD_IP, NETWORK
from lab.typist import Typist

GATEWAY = f"{NETWORK}.254"


def serves(host: Host) -> bool:
    duties = status(host)["health"]["duties"]
    watched = any(each["duty"] == "service" and each["state"] == "ok" for each in duties)
    return watched and host.holds(CLOUD_IP) and host.show("manager", "ActiveState")["ActiveState"] == "active"


def test_the_page(rack: Cluster, package: Path) -> None:
    n1, n2 = hosts = rack.add_hosts(2)
    rack.ip(f"address add {GATEWAY}/24 dev br0")
    for host in hosts:
        install(host, package)
    join, token = invitation(n1.run(["corolistener", "init", "--yes", "--name", "lab"]).stdout)
    n2.run(join, input=token)

    with Typist(hosts, {"192.0.2.100": CLOUD_IP, "192.0.2.254": GATEWAY}) as typist:
        disable, name, look = manual.steps("service", "Set it up")
        for host in hosts:
            typist.type(disable, on=host)
        typist.type(name)
        wait_for(lambda: serves(n1), "n1 serves")
        typist.repeat(look)

        pause, stop, resume, active = manual.steps("service", "Maintenance of the service")
        for step in (pause, stop, resume):
            typist.type(step)
        typist.repeat(active)

        why, clear = manual.steps("service", "Watching")
        unit = n1.path("/etc/systemd/system/manager.service")
        unit.write_text(SERVICE.replace("sleep infinity", "false"))
        n1.run(["sh", "-c", "systemctl daemon-reload; systemctl kill manager"])
        wait_for(lambda: serves(n2), "n2 takes over")
        typist.repeat(why)
        unit.write_text(SERVICE)
        n1.run(["systemctl", "daemon-reload"])
        typist.type(clear)

        move, active = manual.steps("service", "Move the service")
        typist.type(move)
        typist.repeat(active)
        assert not serves(n2)

        probe, why = manual.steps("service", "The public link")
        typist.type(probe)
        rack.ip(f"route add blackhole {n1.address}", f"route add blackhole {CLOUD_IP}")
        wait_for(lambda: serves(n2), "n2 takes over")
        typist.repeat(why)
