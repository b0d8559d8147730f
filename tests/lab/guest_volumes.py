"""Runs inside a guest (lab.kernel_guest): the storage hook and its effect against real lvm2, on a loop device."""

import asyncio
import os
import subprocess
from pathlib import Path

from corolistener.core.model.vm import Capacity
from corolistener.core.protocol.actions import ACTIVE, SetVolumes
from corolistener.effects.mirror.group import Group
from corolistener.effects.mirror.tools import Tools
from corolistener.effects.vm.volumes import StorageHook
from corolistener.host import volume_groups
from corolistener.ids import NodeId, Ticket

CHECKOUT = Path(__file__).parents[2]
GROUP = "/dev/vg-0"
WEB, DB, GONE, ZERO = (f"{GROUP}/{name}" for name in ("web-1", "db", "gone", "zero"))
# scripts/setup has only unpacked lvm2. The hook finds it in /usr/local/sbin, with settings for a machine without udev.
PREPARE = f"""
mount -t tmpfs tmpfs /usr/local/sbin
mkdir -p /run/lvm /run/lock
echo 'activation {{ udev_sync=0 udev_rules=0 monitoring=0 }} devices {{ obtain_device_list_from_udev=0 }}
backup {{ backup=0 archive=0 }}' >/run/lvm/lvm.conf
cat >/usr/local/sbin/lvm <<'END'
#!/bin/sh
LVM_SYSTEM_DIR=/run/lvm LD_LIBRARY_PATH={CHECKOUT}/.guest/lvm2/lib/x86_64-linux-gnu exec {CHECKOUT}/.guest/lvm2/sbin/lvm "$@"
END
printf '#!/bin/sh\\nDM_DISABLE_UDEV=1 exec /usr/sbin/dmsetup "$@"\\n' >/usr/local/sbin/dmsetup
chmod +x /usr/local/sbin/*
truncate -s 32M /run/disk
losetup /dev/loop0 /run/disk
lvm vgcreate vg-0 /dev/loop0
lvm lvcreate -n web-1 -l 1 -Zn vg-0
lvm lvcreate -n db -l 1 -Zn vg-0
lvm lvcreate -n zero -l 1 -Zn -an --driverloaded n --type zero vg-0
"""


def shell(lines: str) -> None:
    subprocess.run(["sh", "-ec", lines], check=True, env={"PATH": "/usr/local/sbin:/usr/sbin:/usr/bin"})


def step(what: str, on: tuple[str, ...] = (), off: tuple[str, ...] = ()) -> None:
    """Print what the hook reports, and which devices really exist."""
    hook = StorageHook(str(CHECKOUT / "vmmgr_hooks/storage"), [GROUP], lambda: None)
    facts = asyncio.run(hook.perform(SetVolumes(Ticket(1), on, off))).facts
    capacity = hook.capacity_with_volumes(Capacity(NodeId(1), 1, 1), [f"volume {each}" for each in (WEB, DB, GONE)])
    active = sorted(value for key, value in facts if key == ACTIVE)
    assert active == [each for each in (DB, WEB, ZERO) if os.path.exists(each)], facts
    print(f"story: {what}: active={active} reached={sorted(capacity.storages)} lacks={sorted(capacity.lacks)}".replace("'", ""))
    for volume, why in facts:
        if volume != ACTIVE and (volume in active) == (volume in off):
            print(f"story: {volume} failed: {why}")


def reports() -> None:
    """Print what is read from LVM's reports, although lvm.conf asks for other forms."""
    shell("lvm lvchange --addtag a=1 --addtag corolistener.mirror=7 vg-0/db")
    usual = Path("/run/lvm/lvm.conf").read_text()
    for form in ('report { output_format="json" }', "report { prefixes=1 columns_as_rows=1 } log { report_command_log=1 }"):
        Path("/run/lvm/lvm.conf").write_text(f"{usual}{form}\n")
        group = Group("vg-0", Tools(), lambda: None)
        asyncio.run(group.refresh())
        print("story: reports:", *volume_groups.list_usable(), *sorted(group.volumes), group.volumes["db"].id, group.free >> 20)
    Path("/run/lvm/lvm.conf").write_text(usual)


def main() -> None:
    shell(PREPARE)
    step("after a boot")
    step("all off", off=(WEB, DB))
    step("one on", on=(GONE, ZERO, WEB))
    with open(WEB, "rb"):
        step("open", on=(DB,), off=(WEB,))
    reports()
    shell("dd if=/dev/zero of=/dev/loop0 bs=4096 count=1 conv=fsync")
    step("storage lost", off=(WEB,))


if __name__ == "__main__":
    main()
