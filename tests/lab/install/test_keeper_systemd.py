"""On a Debian host, an upgrade of the package or of Python replaces the keeper."""

from pathlib import Path

from lab import packages
from lab.cluster import Cluster, wait_for
from lab.install.test_install import DAEMON, KEEPER, found_cluster, keepers, pid
from lab.install.test_package import install
from lab.machine import LIMIT_S


def test_only_a_working_daemon_replaces_the_keeper_and_only_by_a_working_one(
    rack: Cluster, package: Path, tmp_path: Path
) -> None:
    (host,) = rack.add_hosts(1)
    found_cluster([host], package)
    old = pid(host, KEEPER)
    signs = {
        "daemon/node/node.py": "lost_by_the_update",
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
