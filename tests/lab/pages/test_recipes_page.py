"""Plays the watchdog of docs/guide/vms.md. The guest is Debian's kernel with this machine's systemd."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from lab import kernel_guest, manual, systemd_guest
from lab.hypervisor import domain_xml
from lab.machine import SHARED
from lab.node import Node
from lab.pages.guests import await_vm, playing
from lab.stories import noted
from lab.typist import Typist
from lab.vm_stories import Vms
from lab.waiting import assert_stays, wait_for

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]

HEADING = "Reset a hung guest"
TIMEOUT_S = 12
"""Instead of the page's 120 s."""
BOOT_LIMIT_S = 300
CONSOLE = "/tmp/web-console"
INIT = f"""#!/bin/busybox sh
busybox mount -t proc proc /proc
busybox modprobe i6300esb
exec {systemd_guest.SYSTEMD} --unit=report.service --show-status=no
"""
REPORT = """[Unit]
DefaultDependencies=no
[Service]
StandardOutput=file:/dev/console
ExecStart=/bin/busybox sh -c 'cd /sys/class/watchdog/watchdog0; \\
    while busybox sleep 1; do echo report $(busybox cat /proc/sys/kernel/random/boot_id state timeout); done'
"""
BOOT = f"""
    <kernel>{SHARED}/vmlinuz</kernel>
    <initrd>{SHARED}/initramfs</initrd>
    <cmdline>console=ttyS0 quiet no_timer_check unknown_nmi_panic panic=0</cmdline>
"""
SERIAL = f"<serial type='file'><source path='{CONSOLE}' append='on'/></serial>"


def build_guest(directory: Path, share: Path) -> None:
    """Put a kernel and an initramfs with systemd and the page's setting on the share."""
    libraries = re.findall(r"(/\S+) \(0x", subprocess.check_output(["ldd", systemd_guest.SYSTEMD], text=True))
    (files,) = manual.files("vms", HEADING)
    texts = {path: "[Manager]\n" + text.replace("120", str(TIMEOUT_S)) for path, text in files.items()}
    texts[f"{systemd_guest.UNITS}/report.service"] = REPORT
    texts["/etc/os-release"] = "ID=lab\n"
    contents = {path: text.encode() for path, text in texts.items()}
    contents |= {path: Path(path).read_bytes() for path in [str(systemd_guest.SYSTEMD), *libraries]}
    kernel_guest.initramfs(directory, INIT)
    root = directory / "root"
    for path, content in contents.items():
        target = root / path.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(content)
        target.chmod(0o755)
    packing = f"find . | {kernel_guest.BUSYBOX} cpio -o -H newc"
    (share / "initramfs").write_bytes(subprocess.check_output(["sh", "-c", packing], cwd=root))
    shutil.copy(kernel_guest.KERNEL, share)


def reported_boots(node: Node) -> list[str]:
    """Return the guest's boot id from each report on this node that shows an armed watchdog."""
    console = node.path(CONSOLE)
    text = console.read_text(errors="replace") if console.exists() else ""
    return re.findall(rf"report (\S+) active {TIMEOUT_S}\b", text)


def current_boot(node: Node) -> str:
    """Wait for the guest's next reports on this node, and return its boot id."""
    seen = len(reported_boots(node))
    wait_for(lambda: len(reported_boots(node)) > seen + 2, "the guest has armed its watchdog", BOOT_LIMIT_S, 0.5)
    return reported_boots(node)[-1]


def hang_and_await_reset(node: Node) -> None:
    """Let the guest's kernel panic, which only QEMU's watchdog ends. The same QEMU must boot the guest again."""
    boot = current_boot(node)
    qemu = node.hypervisor.processes()["web"]
    node.hypervisor.virsh("inject-nmi", "web")
    wait_for(lambda: reported_boots(node)[-1] != boot, "the guest boots again", BOOT_LIMIT_S, 0.5)
    assert node.hypervisor.processes()["web"] == qemu
    await_vm(node, "web", state="running")


def suspend_beyond_the_timeout(made: Vms, node: Node) -> None:
    """Take the quorum away from all nodes, so that the cluster suspends the guest."""

    def is_paused() -> bool:
        return node.hypervisor.states()["web"] == "paused"

    made.cluster.cut()
    wait_for(is_paused, "the cluster suspends web", every=1)
    assert_stays(is_paused, "web is suspended", 1.5 * TIMEOUT_S, every=2)
    made.cluster.heal()


def add_watchdog(made: Vms, typist: Typist) -> None:
    n1 = made.node(1)
    made.cluster.storage.create_image("web")
    xml = domain_xml("web", memory_mib=256).replace("</os>", f"{BOOT}</os>").replace("</devices>", f"{SERIAL}</devices>")
    n1.hypervisor.define("web", xml)
    n1.hypervisor.virsh("start", "web")
    made.cared_for("web")
    typist.words["vm restart"] = "vm restart --force"  # this guest ignores its power button
    typist.play("vms", HEADING)


def test_a_hung_guest_is_reset_and_a_suspended_one_is_not(tmp_path: Path) -> None:
    if reason := systemd_guest.cannot():
        pytest.skip(f"no guest here: {reason}")
    with playing(3) as (made, typist):
        n1, n2, _ = made.on
        build_guest(tmp_path, made.cluster.storage.directory)
        add_watchdog(made, typist)
        boot = current_boot(n1)
        suspend_beyond_the_timeout(made, n1)
        assert current_boot(n1) == boot
        typist.type("corolistener vm migrate web --to n2")
        assert current_boot(n2) == boot
        logged = noted(n2, "vm-started")
        hang_and_await_reset(n2)
        assert noted(n2, "vm-started") == logged
        assert [line for node in made.on for line in noted(node, "vm-crashed")] == []
