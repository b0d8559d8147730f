"""Three fresh Debian hosts become a cluster by the commands in install.md, and stay one under systemd."""

import json
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from lab import manual
from lab.cluster import Cluster, Host, wait_for
from lab.conftest import NEWER
from lab.host import cannot
from lab.machine import LIMIT_S, SHARED
from lab.packages import BUILD_LIMIT_S
from lab.stories import PATIENT, READ_ONLY

CLOUD_IP = "192.0.2.100"  # as in install.md
EXAMPLES, CONF = "/usr/share/corolistener/conf", "/etc/corosync/corosync.conf"
UNSAFE = {"migrate_uri": "qemu+tls://{address}/system?unsafe=1"}  # libvirt cannot see that the lab's storage is shared
KEEPER = "corolistener-keeper.service"
DAEMON = "corolistener.service"
HIDDEN = "[Service]\nInaccessiblePaths=/usr/lib/corolistener\n"
# Records when the manager was started and stopped last, in ns.
SERVICE = """
[Service]
ExecStartPre=/bin/sh -c 'date +%%s%%N >/var/lib/manager.started'
ExecStart=/bin/sleep infinity
ExecStopPost=/bin/sh -c 'date +%%s%%N >/var/lib/manager.stopped'
"""
LATE_ANSWER = re.compile("no answer|not answer|timed out")
LATE = """
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME) now->tv_sec -= 3600;
    return failed;
}
"""


def commands() -> list[str]:
    """Return the commands of the installation with the package, in order and without their comments."""
    headings = ("The package", "A new cluster", "With a service")
    return [each.replace("/srv/vms", SHARED) for heading in headings for each in manual.commands("install", heading)]


def init_without_vms() -> str:
    """Return the page's `init` with a service and a cloud IP, for hosts that have no libvirt."""
    return f"{commands()[-1].partition(' --vms')[0]} --name web"


def status(host: Host) -> dict[str, Any]:
    """Return the answer of this host's daemon, or nothing if it does not run."""
    said = host.run(["corolistener", "status", "--json"], check=False).stdout
    return json.loads(said) if said else {"nodes": [], "version": None}


def count_members(host: Host) -> int:
    """Return how many members this host's daemon sees."""
    return sum(node["member"] for node in status(host)["nodes"])


def pid(host: Host, unit: str) -> str:
    return host.show(unit, "MainPID")["MainPID"]


def keepers(host: Host) -> list[str]:
    return host.run(["pgrep", "-x", "corokeeper"], check=False).stdout.split()


def manager_ended_at(host: Host) -> int:
    """Return when systemd last saw the manager end, in ns. Its ExecStopPost cannot record that: a kill may end it too."""
    lines = host.journal("-u", "manager", "--output=short-unix").splitlines()
    return int(float([line for line in lines if "]: Stopped " in line][-1].split()[0]) * 1e9)


def moment(host: Host, event: str) -> int:
    """Return when the manager was `started` or `stopped` on a host, which may be off."""
    return int(host.path(f"/var/lib/manager.{event}").read_text())


def with_values(settings: str, **values: object) -> str:
    """Return the example of the settings with these values in place of the first lines `#name = ...`.

    It also gets longer times: on a busy machine, a daemon's restart may take long.
    """
    for name, value in {**PATIENT, **values}.items():
        settings, found = re.subn(f"(?m)^#{name} = .*", f"{name} = {json.dumps(value)}", settings, count=1)
        assert found
    return settings


def install(host: Host, package: Path) -> None:
    """Install the package as install.md says, on a host that has the unit of a service."""
    host.put(package, "/root")
    host.path("/etc/systemd/system/manager.service").write_text(SERVICE)
    host.run(["sh", "-c", f"cd /root && {commands()[1]}"], timeout=BUILD_LIMIT_S)


def invitation(said: str) -> tuple[list[str], str]:
    """Return the command for other nodes and its standard input, from the output of `init` or `import`."""
    found = re.search(r"^On each other node, as root:\n  (corolistener join .+)\n.*: (\w+)$", said, re.MULTILINE)
    assert found, said
    return found[1].split(), f"{found[2]}\n"


def found_cluster(hosts: list[Host], package: Path, vms: bool = False, **values: object) -> str:
    """Type the commands of install.md, with these values in the settings. Return what `init` has said."""
    build, _, libvirt, _, join, _ = commands()  # test_readme.py types the form without a service
    assert (build, join) == ("scripts/package", "corolistener join 192.0.2.1")
    for each in hosts:
        install(each, package)
        if vms:
            each.run(libvirt.split())
    return init_and_join(hosts, vms, **values)


def init_and_join(hosts: list[Host], vms: bool, **values: object) -> str:
    """Make a cluster of hosts that have the package. Return what `init` has said."""
    *_, join, init_vms = commands()
    first, *others = hosts
    example = first.path(f"{EXAMPLES}/corolistener.toml")
    example.write_text(with_values(example.read_text(), **(UNSAFE if vms else {}), **values))
    said = first.run((init_vms if vms else init_without_vms()).split()).stdout
    words, token = invitation(said)
    assert words == join.replace("192.0.2.1", first.address).split()
    for each in others:
        each.run(words, input=token)
    return said


def form_pair(first: Host, second: Host, *options: str) -> None:
    """Make a cluster for VMs, without a service, of two hosts that have the package. The options are for `init`."""
    example = first.path(f"{EXAMPLES}/corolistener.toml")
    example.write_text(with_values(example.read_text(), **UNSAFE))
    init = f"corolistener init --yes --name lab --vms qemu:///system --shared-storage {SHARED}"
    join, token = invitation(first.run([*init.split(), *options]).stdout)
    second.run(join, input=token)


def assert_check_passes(host: Host, command: str = "corolistener check") -> None:
    """Assert that `check` finds no error, and nothing wrong with TLS. On a busy machine, an answer may be too late for it."""
    said = host.run(command.split(), check=False).stdout
    assert "ok       settings" in said, said
    assert not [
        line for line in said.splitlines() if re.match("error|warning.*certificate", line) and not LATE_ANSWER.search(line)
    ]


def upgrade(hosts: list[Host], newer: Path) -> None:
    """Upgrade one host after the other. The address and the service must not even blink on the first one, the master."""
    first = hosts[0]
    watches = [each.popen(["ip", "monitor", "address"], stdout=subprocess.PIPE) for each in hosts]
    before = first.show("manager", "MainPID", "ActiveEnterTimestampMonotonic")
    for each in hosts:
        each.put(newer, "/root")
        each.run(["dpkg", "--install", f"/root/{newer.name}"], timeout=BUILD_LIMIT_S)
        wait_for(lambda each=each: status(each)["version"] == NEWER and count_members(each) == 3, "the new version is a member")
    assert first.show("manager", "MainPID", "ActiveEnterTimestampMonotonic") == before
    assert first.holds(CLOUD_IP)
    for watch in watches:
        watch.terminate()
        assert CLOUD_IP not in (said := watch.communicate()[0]), said


def refused_for_its_clock(host: Host, member: Host, words: list[str], token: str) -> None:
    """All hosts have this machine's clock, so a library shifts the time that `join` sees. libfaketime breaks time.sleep."""
    subprocess.run(["gcc", "-shared", "-fPIC", "-xc", "-", "-o", host.path("/root/late.so")], input=LATE, text=True, check=True)
    before = host.path(CONF).read_text(), host.show("corosync", "MainPID")
    done = host.run(["env", "LD_PRELOAD=/root/late.so", *words], input=token, check=False)
    assert done.returncode == 1
    assert re.search(r"its clock is 36\d\d s behind this node's: synchronise both", done.stderr), done.stderr
    assert (host.path(CONF).read_text(), host.show("corosync", "MainPID")) == before
    assert host.address not in member.path(CONF).read_text()


def joins_while_the_master_dies(host: Host, master: Host, others: list[Host], words: list[str], token: str) -> None:
    """The worst moment: the new host counts already and does not run yet, so the two others have no quorum without it."""
    gate = host.path("/etc/systemd/system/corosync.service.d/gate.conf")
    gate.parent.mkdir()
    gate.write_text("[Service]\nExecStartPre=/bin/sh -c ': >/run/gate; while [ -e /run/gate ]; do sleep 0.1; done'\n")
    with ThreadPoolExecutor() as pool:
        joining = pool.submit(host.run, words, input=token, timeout=3 * LIMIT_S)
        wait_for(lambda: host.path("/run/gate").exists() or joining.done(), "it has the files, and starts corosync")
        assert not joining.done(), joining.result()
        master.power_off()
        wait_for(lambda: not status(others[0])["quorate"], "two of four have no quorum")
        host.path("/run/gate").unlink()
        assert "is a member of cluster web with equal settings" in joining.result().stdout
    living = [*others, host]
    wait_for(lambda: sum(each.holds(CLOUD_IP) for each in living) == 1, "there is a new master")
    master.power_on()
    wait_for(lambda: all(count_members(each) == 4 for each in (*living, master)), "all four are members", every=0.5)
    wait_for(lambda: len({each.path(CONF).read_text() for each in (*living, master)}) == 1, "all have the same file")


def restart_for_a_setting(hosts: list[Host]) -> None:
    """`settings set --restart` restarts one daemon after the other, the master's last, and nothing else."""
    master, other, _ = hosts
    service = pid(master, "manager")
    daemons = [pid(each, DAEMON) for each in hosts]
    other.run(["corolistener", "settings", "set", "store.retention_days=30"])
    assert [pid(each, DAEMON) for each in hosts] == daemons, "no restart without consent"

    said = other.run(["corolistener", "settings", "set", "store.retention_days=31", "--restart"], timeout=3 * LIMIT_S).stdout
    *others, last = re.findall(r"restarting the daemon on (\S+)", said)
    assert sorted(others) == sorted(each.name for each in hosts[1:])
    assert last == master.name
    assert {pid(each, DAEMON) for each in hosts}.isdisjoint(daemons)
    assert pid(master, "manager") == service
    assert master.holds(CLOUD_IP)
    assert "no daemon" in other.run(["corolistener", "settings", "restart"]).stdout


@pytest.fixture(scope="module")
def shared_rack(machine_can: None, package: Path) -> Iterator[Cluster]:
    """Three hosts in a cluster with a service. Each test but the last leaves it as it was, except for the priorities."""
    if reason := cannot():
        pytest.skip(f"no hosts here: {reason}")
    with Cluster(nodes=0, conf="") as rack:
        found_cluster(rack.add_hosts(3), package, restart_ms=20_000)
        yield rack


@pytest.fixture
def trio(shared_rack: Cluster) -> list[Host]:
    return await_whole(shared_rack)


def await_whole(rack: Cluster) -> list[Host]:
    """Return the hosts by falling priority, when all are members and the first is master."""

    def ranked() -> list[Host]:
        hosts = {each.name: each for each in rack.stations}
        if any(count_members(each) != 3 for each in hosts.values()):
            return []
        nodes = sorted(status(rack.stations[0])["nodes"], key=lambda node: -node["priority"])
        found = [hosts[node["name"]] for node in nodes]
        seen = status(found[0])
        return found if seen["phase"] == "settled" and seen["config"]["rewriting"] == "idle" else []

    return wait_for(ranked, "the cluster is whole", every=0.5)


def test_a_stale_node_backs_off_says_why_and_then_fetches_the_file(trio: list[Host]) -> None:
    """It has missed a change of corosync.conf, and the pull before corosync's start does not work."""
    first, _, stale = trio
    stale.run(["systemctl", "stop", "corosync"])
    first.run(["corolistener", "node", "edit", stale.name, "--priority", "7"])
    sandbox = stale.path("/etc/systemd/system/corosync.service.d/sandbox.conf")
    sandbox.parent.mkdir()
    sandbox.write_text(HIDDEN)
    stale.run(["sh", "-ec", f"{READ_ONLY}; systemctl daemon-reload; systemctl start --no-block corosync"])

    wait_for(lambda: "3 times in a row: waiting 8 s" in stale.journal("-u", "corosync"), "corosync backs off", every=0.5)
    wait_for(lambda: "Read-only file system" in stale.journal("-u", DAEMON), "the daemon says why", every=0.5)
    assert "Read-only file system" not in stale.journal("-u", "corosync"), "the unit's own pull has run"

    stale.run(["mount", "-o", "remount,rw,bind", "/etc/corosync"])
    wait_for(lambda: count_members(stale) == 3, "the node is back", every=0.5)
    assert stale.path(CONF).read_text() == first.path(CONF).read_text()
    sandbox.unlink()
    stale.run(["systemctl", "daemon-reload"])


def test_cman_tool_changes_votes_and_membership(rack: Cluster, package: Path) -> None:
    """It needs a cluster of its own, because the loss of a node within 30 s would roll a change of the votes back."""
    first, _, third = hosts = rack.add_hosts(3)
    found_cluster(hosts, package)
    tool = "/usr/share/corolistener/compat/cman_tool"

    def await_status(line):
        wait_for(lambda: line in first.run([tool, "status"]).stdout.splitlines(), line, every=0.5)

    killed = pid(third, "corosync")
    first.run([tool, "kill", "-n", third.name])
    wait_for(lambda: pid(third, "corosync") not in ("0", killed), "systemd has replaced the killed corosync")
    await_whole(rack)

    first.run([tool, "votes", "-v", "2"])
    await_status("Node votes: 2")
    third.run([tool, "leave"])
    await_status("Nodes: 2")
    first.run([tool, "expected", "-e", "3"])
    await_status("Expected votes: 3")

    third.run(["systemd-run", "--unit=typed", "--property=StandardOutput=file:/root/said", tool, "-d", "join"])
    said = third.path("/root/said")
    wait_for(lambda: said.exists() and "corosync[" in said.read_text(), "the terminal shows the log", every=0.5)
    third.run([tool, "-t", "0", "wait"])
    third.run(["systemctl", "stop", "typed"])
    assert third.run([tool, "debug", "-d0"]).stdout.count("info") == 3
    third.run([tool, "join", "-w"])
    await_status("Nodes: 3")


def test_the_keeper_ends_the_unit_of_a_master_whose_daemon_is_gone(trio: list[Host]) -> None:
    first, second, _ = trio
    for each in trio:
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
    assert moment(first, "started") < manager_ended_at(first) < moment(second, "started")
    assert "ending the service" in first.journal("-u", KEEPER)
    first.run(["systemctl", "start", DAEMON])


def test_the_cluster_survives_a_restart_and_a_shutdown_and_grows(shared_rack: Cluster, trio: list[Host], package: Path) -> None:
    """The package's units are used, and not copies of them, which would hide later versions.

    When the master is shut down, the next host starts the service after it has stopped on the old one.
    """
    first, second, third = trio
    for each in trio:
        assert_check_passes(each)
        assert each.show("corolistener", "FragmentPath")["FragmentPath"].startswith(("/lib/", "/usr/lib/"))
    assert first.holds(CLOUD_IP)
    assert first.show("manager", "ActiveState") == {"ActiveState": "active"}
    wait_for(lambda: "master" in first.run(["corolistener", "events"]).stdout, "the history is kept")
    words, token = invitation(second.run(["corolistener", "init"]).stdout)  # the token must outlast the restart
    restart_for_a_setting(trio)

    boot_id = first.boot_id
    first.run(["systemctl", "poweroff"], check=False)
    wait_for(lambda: not first.on, "the master has shut down")
    wait_for(lambda: second.holds(CLOUD_IP) and second.show("manager", "SubState")["SubState"] == "running", "the next master")
    assert moment(first, "stopped") < moment(second, "started")

    first.power_on()
    wait_for(lambda: count_members(first) == 3, "the host is a member again")
    assert not first.holds(CLOUD_IP)
    assert first.run(["cat", "/proc/sys/kernel/random/boot_id"]).stdout.strip() not in ("", boot_id)

    (fourth,) = shared_rack.add_hosts(1)
    install(fourth, package)
    refused_for_its_clock(fourth, second, words, token)
    joins_while_the_master_dies(fourth, second, [first, third], words, token)
