"""Guests whose jobs take minutes, as those of large guests do on a NAS. brake.c slows their QEMU down on demand."""

import subprocess
from pathlib import Path
from random import Random

from lab import guest
from lab.hypervisor import MONITORS, domain_xml, give
from lab.machine import SHARED

NOISE = Random(0).randbytes(8 << 20)
"""It fills the guest's memory and disk, because QEMU skips zeros."""


def start(made, node, name):
    """Start a guest on NAME.qcow2, whose backing file NAME.base is empty."""
    share = made.cluster.storage.directory
    if not (share / "brake.so").exists():
        subprocess.run(["gcc", "-shared", "-fPIC", Path(__file__).with_name("brake.c"), "-o", share / "brake.so"], check=True)
        (share / "noise").write_bytes(NOISE)
        (share / "content").write_bytes(guest.image() + NOISE)
    size = (share / "content").stat().st_size
    for words in (f"create -q -f qcow2 {name}.base {size}", f"convert -O qcow2 -F qcow2 -B {name}.base content {name}.qcow2"):
        subprocess.run(["qemu-img", *words.split()], cwd=share, check=True)
    give(share / f"{name}.base")
    give(share / f"{name}.qcow2")
    node.hypervisor.define(name, _definition(name))
    node.hypervisor.virsh("start", name)


def _definition(name):
    loader = ("-device", f"loader,file={SHARED}/noise,addr=0x200000,force-raw=on")
    xml = domain_xml(name, f"{SHARED}/{name}.qcow2", arguments=loader)
    xml = xml.replace("type='raw'", "type='qcow2'")
    variables = {"LD_PRELOAD": f"{SHARED}/brake.so", "BRAKE": _brake(name)}
    elements = "".join(f"<qemu:env name='{key}' value='{value}'/>" for key, value in variables.items())
    return xml.replace("</qemu:commandline>", f"{elements}</qemu:commandline>")


def _brake(name):
    return f"{MONITORS}/{name}.brake"


def begin(node, name, command):
    """Start a command of virsh about this guest, and return its process. The job crawls until `hurry`."""
    node.path(_brake(name)).touch()
    words = ["virsh", "-q", "-c", "qemu:///system", command]
    return node.popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def hurry(node, name):
    """Let the guest's job go on at full speed."""
    node.path(_brake(name)).unlink()
