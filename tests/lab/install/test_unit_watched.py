"""A service that is a systemd unit is watched without polling, on a Debian host with the package."""

from pathlib import Path

from lab.cluster import Cluster, Host, wait_for
from lab.install.test_install import SERVICE, found_cluster, status

SETTINGS, UNIT = "/etc/corolistener/corolistener.toml", "manager.service"


def service(host: Host) -> tuple[str, int] | None:
    duties = status(host).get("health", {}).get("duties", ())
    return next(((each["state"], each["failures"]) for each in duties if each["duty"] == "service"), None)


def test_the_end_of_a_unit_is_noticed_between_two_checks(rack: Cluster, package: Path) -> None:
    """The checks are an hour apart. The second time, systemd would restart the unit by itself."""
    (host,) = rack.add_hosts(1)
    found_cluster([host], package)
    settings = host.path(SETTINGS)
    settings.write_text(settings.read_text().replace("#check_interval_s = 1.0", "check_interval_s = 3600"))
    host.run(["systemctl", "restart", "corolistener"])
    for failures, more in enumerate(("", "Restart=always\n")):
        host.path(f"/etc/systemd/system/{UNIT}").write_text(SERVICE + more)
        host.run(["systemctl", "daemon-reload"])
        wait_for(lambda failures=failures: service(host) == ("ok", failures), "the service runs")
        host.run(["systemctl", "kill", "--signal=KILL", UNIT])
    wait_for(lambda: service(host) == ("ok", 2), "the service runs again")
    assert host.show(UNIT, "ActiveState") == {"ActiveState": "active"}
