"""A second VM, `linux`: Debian's kernel with ext4 on qcow2. It keeps writing a file, and reads it back from the disk."""

import shutil

from lab import kernel_guest
from lab.rack.recipe import SHARE

CONSOLE = "/var/log/libvirt/qemu/linux-console.log"
INIT = """#!/bin/busybox sh
busybox mount -t proc proc /proc
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev
modprobe -a virtio_pci virtio_blk crc32c_generic ext4
mount -t ext4 -o errors=panic /dev/vda /host
count=0
while echo $((count += 1)) >/host/count && sync /host/count && [ $(dd if=/host/count iflag=direct bs=4k 2>/dev/null) = $count ]
do echo "wrote $count"; sleep 1; done
echo "I/O error"
"""


def start(rack, node):
    """Start the VM, and wait until it writes."""
    directory = rack.lab.directory / "linux"
    directory.mkdir()
    kernel_guest.initramfs(directory, INIT)
    shutil.copy(kernel_guest.KERNEL, directory)
    node.sh(f"""
        cp /mnt/linux/vmlinuz /mnt/linux/initramfs {SHARE}
        mkfs.ext4 -q /root/linux.raw 16M
        qemu-img convert -O qcow2 /root/linux.raw {SHARE}/linux.qcow2
        virt-install --name linux --memory 160 --cpu Westmere --import --osinfo generic --network none --noautoconsole \\
            --disk {SHARE}/linux.qcow2,cache=none,bus=virtio --graphics none --controller usb,model=none \\
            --boot kernel={SHARE}/vmlinuz,initrd={SHARE}/initramfs,kernel_args='console=ttyS0 quiet no_timer_check' \\
            --serial file,path={CONSOLE}
    """)
    rack.wait_for(lambda: writes(node), "the Linux guest writes")


def writes(node):
    """Return how often the guest has written. It must have booted once, and have seen no error."""
    said = node.sh(f"cat {CONSOLE}")
    assert not any(word in said for word in ("I/O error", "EXT4-fs error", "panic")), said[-2000:]
    assert said.splitlines().count("wrote 1") <= 1
    return said.count("wrote ")
