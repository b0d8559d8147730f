"""Three fresh Debian hosts become a cluster by the commands in install.md, and stay one: shutdown, reboot, a fourth host."""

import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from lab import manual
from lab.cluster import Cluster, Host, wait_for
from lab.conftest import NEWER
from lab.machine import LIMIT_S, SHARED
from lab.packages import BUILD_LIMIT_S
from lab.stories import PATIENT

CLOUD_IP = "192.0.2.100"  # as in install.md
EXAMPLES, CONF = "/usr/share/corolistener/conf", "/etc/corosync/corosync.conf"
UNSAFE = {"migrate_uri": "qemu+tls://{address}/system?unsafe=1"}  # libvirt cannot see that the lab's storage is shared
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


def members(host: Host) -> int:
    """Return how many members this host's daemon sees."""
    return sum(node["member"] for node in status(host)["nodes"])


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


def found_cluster(hosts: list[Host], package: Path, vms: bool = False) -> str:
    """Type the commands of install.md. Return what `init` has said."""
    build, _, libvirt, _, join, _ = commands()  # test_readme.py types the form without a service
    assert (build, join) == ("scripts/package", "corolistener join 192.0.2.1")
    for each in hosts:
        install(each, package)
        if vms:
            each.run(libvirt.split())
    return init_and_join(hosts, vms)


def init_and_join(hosts: list[Host], vms: bool) -> str:
    """Make a cluster of hosts that have the package. Return what `init` has said."""
    *_, join, init_vms = commands()
    first, *others = hosts
    example = first.path(f"{EXAMPLES}/corolistener.toml")
    example.write_text(with_values(example.read_text(), **(UNSAFE if vms else {})))
    said = first.run((init_vms if vms else init_without_vms()).split()).stdout
    words, token = invitation(said)
    assert words == join.replace("192.0.2.1", first.address).split()
    for each in others:
        each.run(words, input=token)
    return said


def checked(host: Host, command: str = "corolistener check") -> None:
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
        wait_for(lambda each=each: status(each)["version"] == NEWER and members(each) == 3, "the new version is a member")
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
    wait_for(lambda: all(members(each) == 4 for each in (*living, master)), "all four are members", every=0.5)
    wait_for(lambda: len({each.path(CONF).read_text() for each in (*living, master)}) == 1, "all have the same file")


def test_three_fresh_hosts_become_a_cluster_that_survives_a_shutdown_and_grows(rack: Cluster, package: Path) -> None:
    """The package's units are used, and not copies of them, which would hide later versions.

    When the master is shut down, the next host starts the service after it has stopped on the old one.
    """
    hosts = rack.add_hosts(3)
    first, second, third = hosts
    found_cluster(hosts, package)
    for each in hosts:
        assert members(each) == 3
        checked(each)
        assert each.show("corolistener", "FragmentPath")["FragmentPath"].startswith(("/lib/", "/usr/lib/"))
    assert first.holds(CLOUD_IP)
    assert first.show("manager", "ActiveState") == {"ActiveState": "active"}
    wait_for(lambda: "master" in first.run(["corolistener", "events"]).stdout, "the history is kept")

    boot_id = first.boot_id
    first.run(["systemctl", "poweroff"], check=False)
    wait_for(lambda: not first.on, "the master has shut down")
    wait_for(lambda: second.holds(CLOUD_IP) and second.show("manager", "SubState")["SubState"] == "running", "the next master")
    assert moment(first, "stopped") < moment(second, "started")

    first.power_on()
    wait_for(lambda: members(first) == 3, "the host is a member again")
    assert not first.holds(CLOUD_IP)
    assert first.run(["cat", "/proc/sys/kernel/random/boot_id"]).stdout.strip() not in ("", boot_id)

    (fourth,) = rack.add_hosts(1)
    install(fourth, package)
    words, token = invitation(second.run(["corolistener", "init"]).stdout)
    refused_for_its_clock(fourth, second, words, token)
    joins_while_the_master_dies(fourth, second, [first, third], words, token)
