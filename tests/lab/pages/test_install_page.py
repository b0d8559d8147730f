"""The commands of install.md print what the page shows. tests/lab/install has the service and the installation by hand."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import manual
from lab.cluster import wait_for
from lab.dog import Dog
from lab.host import corosync_conf
from lab.install.test_init import fresh_machines
from lab.install.test_install import CONF, install, invitation
from lab.install.test_install_vms import start_vm
from lab.typist import Typist

pytestmark = pytest.mark.long
SAID = "/tmp/said"


def begun(pool, typist, machine, step, until, given=""):
    """Type a command that waits for something. Return its future when it has printed the text `until`."""
    said = machine.path(SAID)
    said.write_text("")
    copied = step._replace(command=f"bash -o pipefail -c '{step.command} 2>&1 | tee {SAID}'")
    running = pool.submit(typist.type, copied, given=given)
    wait_for(lambda: until in said.read_text() or running.done(), f"it prints {until!r}", 120)
    return running


def test_a_new_cluster(make_cluster):
    """Only the lab's nodes have watchdogs. They lack systemd, so the test starts their units."""
    n1, n2 = nodes = fresh_machines(make_cluster, 2, hypervisor=True)
    _, init, join = manual.steps("install", "A new cluster")
    with Typist(nodes) as typist, ThreadPoolExecutor() as pool:

        def set_up(node, step, given=""):
            node.dog = Dog(node)
            node.hypervisor.stop()
            running = begun(pool, typist, node, step, "start corosync", given)
            node.start_all()
            return running.result()

        _, token = invitation(set_up(n1, init))
        set_up(n2, join, token)


def test_an_imported_cluster_gets_vms(rack, package):
    first, _ = hosts = rack.add_hosts(2, "vms")
    for each in hosts:
        install(each, package)
        each.path(CONF).write_text(re.sub(r"\t\t(prio|replication): .*\n", "", corosync_conf(hosts)))
        each.run(["systemctl", "restart", "corosync"])
    take_over, join, no_service = manual.steps("install", "An existing corosync cluster")
    enable, *on_each, restart = manual.steps("install", "Enable VMs later")
    with Typist(hosts) as typist, ThreadPoolExecutor() as pool:
        importing = begun(pool, typist, first, take_over, "It asks for this token")
        _, token = invitation(first.path(SAID).read_text())
        typist.type(join, given=token)
        importing.result()
        typist.type(no_service)

        typist.type(enable)
        for step in on_each:
            typist.type(step)
            typist.type(step.command, on=hosts[1])
        typist.type(restart)
        start_vm(rack, first, "web")


def test_the_page_names_all_that_init_changes_in_etc(rack, package):
    (host,) = rack.add_hosts(1, "vms")
    install(host, package)
    _, init, _ = manual.commands("install", "A new cluster")
    with Typist([host]) as typist:
        typist.type(f"touch before && {init}")
        changed = typist.type("find /etc ! -type d -cnewer before").split()
    _, _, tables = manual.section("install", "What changes on the host").partition("### By init and join")
    named = re.findall(r"`(/etc/[^`]+|[\w-]+\.(?:service|socket))`", tables.partition("###")[0])
    assert CONF in changed
    assert [path for path in changed if not any(name in path for name in named)] == []
