"""The isolation of a VM under real KVM. QEMU emulates a processor with AMD-V, so this machine needs no KVM of its own.

The emulated host boots the rack's disk, and plays lab.rack.kvm_host.
"""

import subprocess
import sys
from pathlib import Path

import pytest

from lab import kernel_guest
from lab.machine import CHECKOUT
from lab.rack.computer import DISK

KERNEL = CHECKOUT / ".host/kvm"
PYTHON = Path(sys.base_prefix).resolve()
LIMIT_S = 1500
INIT = f"""#!/bin/busybox sh
set -e
busybox mount -t proc proc /proc
busybox mount -t devtmpfs dev /dev
busybox modprobe -a virtio_pci virtio_blk 9pnet_virtio 9p crc32c_generic ext4 kvm-amd veth nfsd nfsv4 tcp_diag
busybox mount -t ext4 /dev/vda /host
busybox mkdir -p '/host{CHECKOUT}'
busybox mount -t 9p -o ro,trans=virtio,msize=131072,cache=loose checkout '/host{CHECKOUT}'
if [ '{PYTHON}' != /usr ]; then
    busybox mkdir -p '/host{PYTHON}'
    busybox mount -t 9p -o ro,trans=virtio,msize=131072,cache=loose python '/host{PYTHON}'
fi
busybox cat >/host/etc/systemd/system/story.service <<END
[Unit]
Wants=dbus.service
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate
[Service]
WorkingDirectory={CHECKOUT}/tests
ExecStart="{CHECKOUT}/.venv/bin/python" -u -m lab.rack.kvm_host
StandardOutput=file:/dev/console
END
exec busybox switch_root /host /lib/systemd/systemd --unit=story.service
"""


def test_an_isolation_freezes_and_thaws_a_vm_of_kvm(tmp_path):
    if not (KERNEL.exists() and DISK.exists()):
        pytest.skip(f"no rack here: no {KERNEL} or no {DISK}; run scripts/setup as root, on amd64")
    kernel_guest.initramfs(tmp_path, INIT, KERNEL / "lib")
    console = tmp_path / "console"
    console.touch()
    argv = [
        *("setpriv", "--pdeathsig", "KILL", kernel_guest.QEMU),
        *("-accel", "tcg", "-cpu", "qemu64,+svm,+npt", "-m", "1G"),
        *("-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-serial", f"file:{console}"),
        *("-drive", f"file={DISK},format=raw,if=virtio,snapshot=on,file.locking=off"),
        *("-virtfs", f"local,path={CHECKOUT},mount_tag=checkout,security_model=none,readonly=on,multidevs=remap"),
        *("-virtfs", f"local,path={PYTHON},mount_tag=python,security_model=none,readonly=on,multidevs=remap"),
        *("-kernel", KERNEL / "vmlinuz", "-initrd", tmp_path / "initramfs"),
        *("-append", f"console=ttyS0 quiet panic=-1 mitigations=off apparmor=0 systemd.default_timeout_start_sec={LIMIT_S}"),
    ]
    try:
        subprocess.run(argv, stdin=subprocess.DEVNULL, check=True, timeout=LIMIT_S)
    finally:
        said = console.read_text(errors="replace")
        print(said)
    assert "story: passed" in said
