"""Live migrations that a test begins with virsh, slows down, and judges."""

import contextlib
import re
import shlex
import subprocess

from lab.hypervisor import domain_xml
from lab.install.test_everyday import shell_on
from lab.vms.common import holder, vm_record
from lab.waiting import wait_for

FENCING = {"restart_ms": 15_000, "grace_ms": 2000, "watchdog_timeout_ms": 20_000}
COCKPIT = "--p2p --persistent --undefinesource"
VIRT_MANAGER = "--persistent --undefinesource"
SLOW = """
tc qdisc replace dev vmbr0 root handle 1: htb
tc class add dev vmbr0 parent 1: classid 1:1 htb rate 40kbit
tc filter add dev vmbr0 parent 1: u32 match ip dport 49152 0xffc0 flowid 1:1
sysctl -q net.ipv4.tcp_wmem='4096 8192 8192'
"""


def start_on_n2(made, name, transient=False, unlocked=None):
    """Return when the VM can migrate."""
    n2 = made.node(2)
    made.cluster.storage.create_image(name)
    n2.hypervisor.define(name, domain_xml(name, unlocked=unlocked))
    if transient:
        shell_on(n2)(f"virsh undefine {name}; virsh create /tmp/{name}.xml")
    else:
        n2.hypervisor.virsh("start", name)
    wait_for(lambda: made.witness.starts(name), f"{name} has booted")
    made.cared_for(name)
    await_label(n2, name)


def await_label(node, name):
    wait_for(lambda: "generation=" in node.hypervisor.virsh("dumpxml", name), "the instance has its label")


def virsh_words(to, options, name):
    """Return the arguments of virsh for a migration. libvirt does not know that the lab's directory is shared."""
    return shlex.split(f"migrate --live --unsafe {options} {name} qemu+tcp://{to.address}/system tcp://{to.address}")


def migrate(source, to, options, name):
    source.hypervisor.virsh(*virsh_words(to, options, name), timeout=120)
    wait_for(lambda: vm_record(to, name)["node"] == to.nodeid, "the cluster has followed", every=0.1)


def refusal(source, to, options, name):
    """Return virsh's one line about a migration that must fail."""
    done = source.hypervisor.ask(*virsh_words(to, options, name), timeout=120)
    assert done.returncode
    (line,) = done.stderr.strip().splitlines()
    return line


def assert_ends_on(made, name, nodes, boots):
    assert holder(made, name) in nodes
    made.runs_on(name, *nodes)
    wait_for(lambda: made.witness.starts(name) >= boots, "the guest has booted")
    assert made.witness.starts(name) == boots


def job_number(node, name, fact):
    """Return a number of `virsh domjobinfo`, or 0."""
    found = re.search(rf"(?m)^{fact}: +(\d+)", node.hypervisor.ask("domjobinfo", name).stdout)
    return int(found[1]) if found else 0


def slow_down(node):
    """Let the node's migrations last until `unthrottle`."""
    shell_on(node)(SLOW)


def unthrottle(node):
    if node.on:
        node.run(["tc", "qdisc", "del", "dev", "vmbr0", "root"], check=False)


@contextlib.contextmanager
def half_way(source, to, options, name):
    """Yield the client of a migration that lasts until `unthrottle`."""
    slow_down(source)
    client = source.popen(["virsh", *virsh_words(to, options, name)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        wait_for(lambda: job_number(source, name, "Iteration"), "memory is being sent", 60, 0.3)
        yield client
    finally:
        client.kill()
        client.wait(30)
        unthrottle(source)
