"""`plan` and a real start agree, for each definition on a host that lacks one package after another. `-s` shows the matrix."""

import json

from lab.cluster import wait_for
from lab.host import RELEASE
from lab.install.test_everyday import INIT, shell
from lab.install.test_install import invitation, members
from lab.install.test_install_vms import running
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
    "nothing": "",
    "ovmf": "/usr/share/OVMF /usr/share/ovmf /usr/share/qemu/firmware",
    "swtpm": "/usr/bin/swtpm",
    "roms": "$(find /usr/share/qemu /usr/lib/ipxe -name 'efi-*.rom') /usr/share/seabios/vgabios-*",
    "modules": "/usr/lib/*/qemu/hw-display-*.so $(find /usr/lib/*/qemu -name '*spice*')",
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
    shell(host)(f"tar -cPf /root/removed.tar -T /dev/null {paths}; rm -rf {paths}")


def restore(host):
    shell(host)("tar -xPmf /root/removed.tar")


def form_cluster(first, second, package):
    for host in (first, second):
        install(host, package)
    _, token = invitation(shell(first)(f"corolistener {INIT}"))
    second.run(["corolistener", "join", first.address], input=token)


def prepare(host, prefix):
    for name, text in DEFINITIONS.items():
        host.path(f"/root/{name}.xml").write_text(text.replace("NAME", prefix + name))
        shell(host)(f"virsh vol-create-as vms {prefix}{name}.img 1M")


def agrees(lost, spare, down):
    found = planned(spare, lost)
    return found is not None and found.keys() == down


def test_plan_and_a_real_start_agree(rack, package):
    """The real starts are on a twin of the second host, outside the cluster."""
    first, second, twin = rack.add_hosts(3, "everyday")
    for host in (first, second, twin):
        shell(host)(f"virsh pool-define-as vms dir --target {SHARED}; virsh pool-start vms; virsh pool-autostart vms")
    form_cluster(first, second, package)
    prepare(first, "")
    prepare(twin, "twin-")
    for name in DEFINITIONS:
        shell(first)(f"virsh define /root/{name}.xml; virsh start {name}")
    wait_for(lambda: agrees(first, second, set()), "all VMs are managed and tried", 120, 1)
    shell(first)("virsh suspend uefi")  # its firmware would keep a core busy

    disagreeing = []
    for lack, paths in LACKS.items():
        for host in (second, twin):
            remove(host, paths)
        down = failing(twin)
        if not poll(lambda down=down: agrees(first, second, down), 60, 1):
            disagreeing.append(lack)
        print(f"without {lack}: no start: {sorted(down)}; plan: {planned(second, first)}")
        assert bool(down) == bool(paths)
        for host in (second, twin):
            restore(host)
    assert disagreeing == []


def test_a_host_without_the_package_still_makes_the_last_attempt(rack, package):
    first, second = rack.add_hosts(2, "everyday")
    remove(second, LACKS["swtpm"])
    form_cluster(first, second, package)
    first.path("/root/tpm.xml").write_text(DEFINITIONS["tpm"].replace("NAME", "tpm"))
    shell(first)(f"truncate -s 1M {SHARED}/tpm.img; virsh define /root/tpm.xml; virsh start tpm")
    warning = "no other node has a successful trial start (unsupported configuration: TPM"
    wait_for(lambda: warning in shell(second)("corolistener status || :"), "status warns", every=1)
    first.power_off()
    wait_for(lambda: members(second) == 1, "the host is lost")
    shell(second)(f"corolistener fence --confirm {first.name}")
    wait_for(lambda: "vm-given-up" in second.journal("-u", "corolistener"), "the last attempt is made", every=1)
    restore(second)
    wait_for(lambda: "tpm" in running(second), "the VM starts once the package is there", 180, 1)
