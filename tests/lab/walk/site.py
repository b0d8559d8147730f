"""The walk's cluster: the README's pair with a heartbeat disk and watchdogs, or three nodes with fence agents."""

import contextlib
import functools
import os
import subprocess
from xml.etree import ElementTree

from lab import disk, guest, texts
from lab.hypervisor import MONITORS, domain_xml, give
from lab.node import daemon_argv
from lab.vm_stories import Vms
from lab.walk.looking import MONITOR
from lab.walk.model import TIMED_OUT, Vm

BIN = "/etc/corolistener/bin"
JOBS = "/run/lab/jobs"
PROGRAMS = {
    "systemctl": f'#!/bin/sh\n[ "$1" = list-jobs ] || exit 1\ncat {JOBS} 2>/dev/null\nexit 0\n',
    "retitle": '#!/bin/sh\nexec sed -i "/<title>/d; s,</name>,&<title>$1</title>," "$2"\n',
}
"""The daemon asks systemctl why it is stopped. retitle is the editor of `virsh edit`."""
TIMERS = {"token": 3000, "coefficient": 0}
FENCING = {"restart_ms": 12_000, "watchdog_timeout_ms": 16_000, "heartbeat_ms": 500, "grace_ms": 2000, "margin_ms": 1000}
"""The defaults, except that a daemon may start slowly on a shared machine."""
MEMORY_MIB = 32
LIMIT_S = 120


class Site:
    def __init__(self, made):
        self.made = made
        self.nodes = {node.name: node for node in made.cluster.nodes}

    def working_nodes(self, model):
        return [node for name, node in self.nodes.items() if node.on and name not in model.down]

    def create_vm(self, name, node):
        """Start a VM with a qcow2 image, a balloon, and a controller for further disks."""
        image = self.made.cluster.storage.image(name)
        raw = image.with_suffix(".raw")
        raw.write_bytes(guest.image())
        subprocess.run(["qemu-img", "convert", "-O", "qcow2", raw, image], check=True)
        give(image)
        monitor = f"<qemu:arg value='-qmp'/><qemu:arg value='unix:{MONITORS}/{name}{MONITOR},server=on,wait=off'/>"
        xml = domain_xml(name, memory_mib=MEMORY_MIB)
        xml = xml.replace("<qemu:commandline>", f"<qemu:commandline>{monitor}")
        xml = xml.replace("type='raw'", "type='qcow2' cache='directsync'")
        xml = xml.replace("<boot dev='hd'/>", "")
        xml = xml.replace("bus='ide'/>", "bus='ide'/><boot order='1'/>")
        xml = xml.replace(
            "<memballoon model='none'/>", "<memballoon model='virtio'/><controller type='scsi' model='virtio-scsi'/>"
        )
        node.hypervisor.define(name, xml)
        node.hypervisor.virsh("start", name)
        known = {"state": "running", "name": name, "node": node.name, "listed": True, "persistent": True, "priority": 0}
        known |= {"hda": image.name, "sdb": None, "size": 1, "title": None, "memory": MEMORY_MIB}
        return Vm(name, ElementTree.fromstring(xml).findtext("uuid"), known)


def shell(node, text):
    """Run a shell command as the node's user would. Return its exit status and its output."""
    return _run(node, ["sh", "-c", text], {"LIBVIRT_DEFAULT_URI": "qemu:///system", "HOME": "/tmp"})


def corolistener(node, words):
    return _run(node, daemon_argv(*words.split()), {})


def _run(node, argv, env):
    try:
        done = node.run(argv, check=False, timeout=LIMIT_S, env=env)
    except subprocess.TimeoutExpired:
        return TIMED_OUT, "it did not end"
    return done.returncode, (done.stdout + done.stderr).strip()


def _furnish(cluster):
    as_under_systemd = {"INVOCATION_ID": "walk", "PATH": f"{BIN}:{os.environ['PATH']}"}
    for node in cluster.nodes:
        node.hypervisor.add_drivers("storage")
        node.start_daemon = functools.partial(node.start_daemon, env=as_under_systemd)
        node.path(BIN).mkdir()
        for name, text in PROGRAMS.items():
            node.path(f"{BIN}/{name}").write_text(text)
            node.path(f"{BIN}/{name}").chmod(0o755)


@contextlib.contextmanager
def open_site(nodes):
    options = {"conf": texts.encrypted_conf, "fencing": FENCING}
    if nodes == 2:
        options = {
            "conf": functools.partial(texts.encrypted_conf, quorum="\ttwo_node: 1\n"),
            "fencing": FENCING | {"agent": None},
            "dogs": True,
            "disk": disk.USUAL,
            "disk_faults": False,
        }
    made = Vms(nodes, timers=TIMERS, before=_furnish, vms={"return_after_maintenance": True}, **options).up()
    try:
        yield Site(made)
    finally:
        made.down(verdict=False)  # `judge.double_runs` gives it
