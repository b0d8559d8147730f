"""A day of a libvirt host's administrator, with the real tools. It must go the same way with and without corolistener."""

import base64
import gzip
from collections.abc import Callable

from lab import guest

Shell = Callable[[str], str]
"""Runs shell lines as root on a host, and returns their output."""

START = """
export LIBVIRT_DEFAULT_URI=qemu:///system HOME=/tmp
vm={vm} at={directory}/{vm}
new="virt-install --virt-type qemu --graphics none --noautoconsole --network none --memory 64 --osinfo generic"
image() {{ echo {image} | base64 -d | gunzip >/tmp/raw; qemu-img convert -O qcow2 /tmp/raw $1; chmod 600 $1; }}
reaches() {{ for _ in $(seq 300); do [ "$(virsh domstate $vm)" != "$1" ] || return 0; sleep 0.2; done; false; }}
remove() {{ virsh destroy $1; virsh undefine $1 --nvram; }}
"""
ACTIONS = {
    "import an image of root": "image $at.qcow2; $new --name $vm --import --disk $at.qcow2,cache=none",
    "install on a new disk": """truncate -s 1M $at.iso
        $new --name $vm-new --cdrom $at.iso --disk $at-new.qcow2,size=0.01,cache=none; remove $vm-new""",
    "cloud-init": "image $at-ci.qcow2; $new --name $vm-ci --import --cloud-init disable=on --disk $at-ci.qcow2; remove $vm-ci",
    "UEFI and a TPM": """image $at-win.qcow2
        $new --name $vm-win --import --osinfo win11 --memory 128 --vcpus 1 --disk $at-win.qcow2,cache=none
        virsh dumpxml $vm-win | grep '<tpm'; virsh destroy $vm-win; virsh start $vm-win; remove $vm-win""",
    "virtnbdbackup": "virtnbdbackup -n -d $vm -l copy -o /tmp/$vm -f /var/tmp/$vm.socket",
    "backup-begin": """virsh backup-begin $vm
        for _ in $(seq 300); do virsh domjobinfo $vm | grep -q None && break; sleep 0.2; done
        virsh domjobinfo $vm --completed | grep Completed""",
    "internal snapshot and revert": """virsh snapshot-create-as $vm inner; virsh snapshot-revert $vm inner
        virsh snapshot-delete $vm inner; reaches running""",
    "internal snapshots in a row": """id=$(virsh domid $vm)
        for each in $(seq 24); do virsh snapshot-create-as $vm s$each; done
        for each in $(seq 24); do virsh snapshot-delete $vm s$each; done; [ "$(virsh domid $vm)" = $id ]""",
    "blockcopy": "virsh blockcopy $vm hda $at.copy --wait --finish --transient-job",
    "external snapshot and commit": """virsh snapshot-create-as $vm top --disk-only --no-metadata
        virsh blockcommit $vm hda --active --pivot --wait""",
    "blockresize": "virsh blockresize $vm hda 4M",
    "suspend and resume": "virsh suspend $vm; virsh resume $vm; reaches running",
    "managedsave and start": "virsh managedsave $vm; virsh start $vm; reaches running",
    "save and restore": "virsh save $vm $at.memory; virsh restore $at.memory; reaches running",
    "attach-disk": "image $at-2.qcow2; virsh attach-disk $vm $at-2.qcow2 vdb --subdriver qcow2 --cache none",
    "virt-xml": "virt-xml $vm --add-device --disk $at-3.qcow2,size=0.01,target=vdc,bus=virtio,cache=none --update",
    "shutdown": "virsh shutdown $vm; reaches 'shut off'",
    "virt-clone": "virt-clone --original $vm --name $vm-clone --auto-clone; virsh start $vm-clone; remove $vm-clone",
    "start": "virsh start $vm; reaches running",
    "delete": "remove $vm; rm $at.qcow2",
}
SHORT = (
    "import an image of root",
    "virtnbdbackup",
    "blockcopy",
    "external snapshot and commit",
    "virt-xml",
    "shutdown",
    "virt-clone",
    "start",
    "delete",
)
ADOPTED = "for _ in $(seq 100); do corolistener vm show $vm | grep running && exit; sleep 0.3; done; false"


def failures(sh: Shell, vm: str, directory: str, actions=ACTIONS, managed: bool = False) -> dict[str, str]:
    """Play the actions on a new VM with its disks in this directory, and return the output of each that has failed.

    With `managed`, the cluster must adopt the VM before the second action. `pytest -s` prints all results.
    """
    start = START.format(vm=vm, directory=directory, image=base64.b64encode(gzip.compress(guest.image())).decode())
    day = [(name, ACTIONS[name]) for name in actions]
    if managed:
        day.insert(1, ("adoption", ADOPTED))
    failed = {}
    for name, lines in day:
        said, _, status = sh(f"set +e; {start}\n(set -e; {lines}) 2>&1; echo =$?").strip().rpartition("=")
        print(f"{vm:16} {name:30} exit {status}", flush=True)
        if status != "0":
            print(said)
            failed[name] = said[-600:]
    return failed
