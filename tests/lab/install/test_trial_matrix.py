"""`plan` and a real start agree, for each definition on a host that lacks one package after another. `-s` shows the matrix."""

import json

from lab.cluster import wait_for
from lab.host import RELEASE
from lab.install.test_everyday import shell_on
from lab.install.test_install import count_members, form_pair
from lab.install.test_install_vms import running_vms
from lab.install.test_package import install
from lab.machine import SHARED, poll

XML = """<domain type='qemu'><name>NAME</name><memory unit='MiB'>128</memory>
<os {os}><type arch='x86_64' machine='q35'>hvm</type></os><features><acpi/></features>
<devices>{disk}<target dev='vda'/></disk>{devices}</devices></domain>"""
FILE = f"<disk type='file'><source file='{SHARED}/NAME.img'/>"


def definition(devices="", os="", disk=FILE):
    return XML.format(devices=devices, os=os, disk=disk)


DEFINITIONS = {
    "volume": definition(disk="<disk type='volume'><source pool='vms' volume='NAME.img'/>"),
    "uefi": definition(os="firmware='efi'"),
    "tpm": definition("<tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>"),
    "card": definition("<interface type='user'><model type='virtio'/></interface>"),
    "vnc": definition("<graphics type='vnc'/><video><model type='virtio'/></video>"),
    "no-rom": definition(
        "<interface type='user'><model type='e1000'/><rom enabled='no'/></interface>"
        "<channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>"
        "<serial type='pty'><log file='/var/log/libvirt/qemu/NAME.console'/></serial>"
    ),
}
LACKS = {
    "ovmf, swtpm and modules": "/usr/share/OVMF /usr/share/ovmf /usr/share/qemu/firmware /usr/bin/swtpm"
    " /usr/lib/*/qemu/hw-display-*.so $(find /usr/lib/*/qemu -name '*spice*')",
    "roms": "$(find /usr/share/qemu /usr/lib/ipxe -name 'efi-*.rom') /usr/share/seabios/vgabios-*",
    "seabios": "/usr/share/seabios",
}
if not RELEASE:  # Debian 13 has SPICE in a package of its own, which the hosts lack
    DEFINITIONS["spice"] = definition("<graphics type='spice'/><video><model type='qxl'/></video>")


def planned(asked, lost):
    """Return the reason of each VM that would stay down, or None while a node has not answered."""
    plan = json.loads(asked.run(["corolistener", "plan", "--lose", lost.name, "--json"], check=False).stdout)
    if any(gap["why"] == "not-known-yet" for gap in plan["gaps"]) or len(plan["placements"] + plan["owed"]) < len(DEFINITIONS):
        return None
    return {each["vm"]: ", ".join(why["subject"] for why in each["refusals"]) for each in plan["owed"]}


def failing(twin):
    """Return the definitions that do not start on this host."""
    start = "virsh create --paused /root/{0}.xml; virsh destroy twin-{0}"
    return {name for name in DEFINITIONS if twin.run(["sh", "-ec", start.format(name)], check=False).returncode}


def remove(host, paths):
    shell_on(host)(f"tar -cPf /root/removed.tar -T /dev/null {paths}; rm -rf {paths}")


def restore(host):
    shell_on(host)("tar -xPmf /root/removed.tar")


def prepare(host, prefix):
    for name, text in DEFINITIONS.items():
        host.path(f"/root/{name}.xml").write_text(text.replace("NAME", prefix + name))
        shell_on(host)(f"virsh vol-create-as vms {prefix}{name}.img 1M")


def agrees(lost, spare, down):
    found = planned(spare, lost)
    return found is not None and found.keys() == down


def make_the_last_attempt(first, second):
    """A host whose trial start has failed still tries a failover, and tries again when it has the package."""
    for name in DEFINITIONS.keys() - {"tpm"}:
        shell_on(first)(f"virsh destroy {name}")
    remove(second, "/usr/bin/swtpm")
    wait_for(lambda: "unsupported configuration: TPM" in shell_on(second)("corolistener status || :"), "status warns", every=1)
    first.power_off()
    wait_for(lambda: count_members(second) == 1, "the host is lost")
    shell_on(second)(f"corolistener fence --confirm {first.name}")
    wait_for(lambda: "vm-given-up" in second.journal("-u", "corolistener"), "the last attempt is made", every=1)
    restore(second)
    wait_for(lambda: "tpm" in running_vms(second), "the VM starts once the package is there", 180, 1)


def test_plan_and_a_real_start_agree(rack, package):
    """The real starts are on a twin of the second host, outside the cluster."""
    first, second, twin = rack.add_hosts(3, "everyday")
    for host in (first, second, twin):
        shell_on(host)(f"virsh pool-define-as vms dir --target {SHARED}; virsh pool-start vms; virsh pool-autostart vms")
    for host in (first, second):
        install(host, package)
    form_pair(first, second)
    prepare(first, "")
    prepare(twin, "twin-")
    for name in DEFINITIONS:
        shell_on(first)(f"virsh define /root/{name}.xml; virsh start {name}")
    wait_for(lambda: agrees(first, second, set()), "all VMs are managed and tried", 120, 1)
    shell_on(first)("virsh suspend uefi")  # its firmware would keep a core busy

    disagreeing = []
    for lack, paths in LACKS.items():
        for host in (second, twin):
            remove(host, paths)
        down = failing(twin)
        if not poll(lambda down=down: agrees(first, second, down), 60, 1):
            disagreeing.append(lack)
        print(f"without {lack}: no start: {sorted(down)}; plan: {planned(second, first)}")
        assert down
        for host in (second, twin):
            restore(host)
    assert disagreeing == []
    make_the_last_attempt(first, second)
