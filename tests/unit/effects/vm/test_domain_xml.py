"""Tests reading and writing VM definitions, and finding the storage that contains a disk."""

from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from corolistener.core.model.needs import TPM_STATE, VARIABLES, needs_of, ties_of
from corolistener.core.model.ties import Tie, TieKind
from corolistener.core.model.vm_later import Need
from corolistener.core.protocol.requests import Policy
from corolistener.effects.vm.domain_xml import (
    canonical_definition,
    format_label_element,
    format_policy_element,
    merge_policies,
    parse_content,
    parse_policy,
    with_optional_media,
)
from corolistener.effects.vm.inspection import Rules, build_vm_and_why_unmanaged
from corolistener.effects.vm.settings import QEMU, TEST, XEN, Manage, VmSettings, migration_target
from corolistener.effects.vm.storages import Disk, find_shared_storage
from corolistener.ids import NodeId, VmName

ME = NodeId(2)
FRAME = "<domain type='kvm'{number}><name>web</name><uuid>u</uuid>{metadata}<memory unit='{unit}'>{memory}</memory>\
<vcpu current='1'>4</vcpu><devices>{devices}</devices></domain>"
COPY = '<c:copy xmlns:c="urn:corolistener:copy:1" generation="{}" definition="abc"/>'
VM = '<v:vm xmlns:v="urn:corolistener:vm:1" {}>{}</v:vm>'


def frame(devices: str = "", metadata: str = "", number: str = "", unit: str = "KiB", memory: str = "65536") -> str:
    metadata = f"<metadata>{metadata}</metadata>" if metadata else ""
    return FRAME.format(devices=devices, metadata=metadata, number=number, unit=unit, memory=memory)


def disk(kind: str, source: str, device: str = "disk", more: str = "") -> str:
    return f"<disk type='{kind}' device='{device}'><source {source}/><target dev='vda'/>{more}</disk>"


# -- definitions


def test_a_definition_knows_nothing_of_a_copy() -> None:
    plain = canonical_definition(frame())
    assert canonical_definition(frame(metadata=COPY.format(7))) == plain
    assert canonical_definition(frame(metadata=" \n " + COPY.format(8) + "\n ")) == plain
    assert b"metadata" not in plain


def test_a_definition_is_the_same_however_it_is_laid_out() -> None:
    first = frame("<controller index='0' type='pci'/><controller type='ide' index='0'><a/></controller>", VM.format("", ""))
    second = first.replace("><", ">\n  <").replace("type='ide' index='0'", 'index="0" type="ide"')
    assert canonical_definition(first) == canonical_definition(second)
    turned = frame("<controller type='ide' index='0'><a/></controller><controller index='0' type='pci'/>", VM.format("", ""))
    assert canonical_definition(first) == canonical_definition(turned)
    assert canonical_definition(canonical_definition(first).decode()) == canonical_definition(first)


def test_a_definition_keeps_what_is_not_ours() -> None:
    theirs = '<o:os xmlns:o="http://libosinfo.org/x"><o:id>a&amp;b</o:id></o:os>'
    text = canonical_definition(frame("<graphics passwd='a &lt; b'/>", theirs + COPY.format(1))).decode()
    top = ElementTree.fromstring(text)
    assert top.findtext("metadata/{http://libosinfo.org/x}os/{http://libosinfo.org/x}id") == "a&b"
    assert "http://libosinfo.org/x" in text
    graphics = top.find("devices/graphics")
    assert graphics is not None
    assert graphics.get("passwd") == "a < b"


def test_what_matters_of_it() -> None:
    found = parse_content(frame(number=" id='3'", metadata=COPY.format(7) + VM.format("priority='5' manage='no'", "")))
    assert (found.id, found.generation, found.definition, found.cpus, found.memory_kib) == (3, 7, "abc", 4, 65536)
    assert (found.policy.priority, found.policy.managed, found.uuid) == (5, False, "u")
    assert parse_content(frame()).generation == 0
    assert parse_content(frame(metadata=COPY.format("x"))).generation == 0
    assert parse_content(frame(unit="MiB", memory="16")).memory_kib == 16384
    assert parse_content(frame(unit="bytes", memory="2048")).memory_kib == 2


# -- policies

WORDS = st.frozensets(
    st.text(st.characters(codec="utf-8", categories=("L", "N", "P", "S")), min_size=1, max_size=8), max_size=3
)
WISHES = st.builds(
    Policy,
    priority=st.integers(-1000, 1000),
    start_order=st.integers(-1000, 1000),
    together=WORDS,
    apart=WORDS,
    nodes=st.frozensets(st.integers(1, 1 << 29).map(NodeId), max_size=3),
    managed=st.sampled_from([None, True, False]),
    prefer=st.dictionaries(st.integers(1, 9), st.integers(1, 1000)).map(lambda scores: tuple(sorted(scores.items())) or None),
    failback=st.sampled_from([None, True]),
    boot_wait_s=st.none() | st.integers(1, 600),
)


@given(WISHES)
def test_wishes_come_back_as_they_were_written(policy: Policy) -> None:
    element = format_policy_element(policy)
    assert parse_policy(ElementTree.fromstring(element) if element is not None else None) == (policy, ())


@given(WISHES, WISHES)
def test_what_is_not_wished_stays(old: Policy, new: Policy) -> None:
    assert merge_policies(old, Policy()) == old
    assert merge_policies(old, Policy(priority=new.priority)).priority == new.priority
    assert merge_policies(old, Policy(priority=new.priority)).apart == old.apart


def test_mistakes_in_wishes_are_told() -> None:
    found = parse_content(frame(metadata=VM.format("priority='high' manage='maybe'", "<v:node>x</v:node><v:node>3</v:node>")))
    told = {"manage 'maybe' is neither yes nor no", "priority 'high' is not a number", "node 'x' is not a number"}
    assert set(found.mistakes) == told
    assert (found.policy.priority, found.policy.managed, found.policy.nodes) == (0, None, {3})


def test_a_boot_wait_beyond_its_limit_is_ignored() -> None:
    found = parse_content(frame(metadata=VM.format("boot-wait='601'", "")))
    assert (found.policy.boot_wait_s, found.mistakes) == (None, ("boot-wait 601 is not between 0 and 600",))


def test_a_copy_s_element() -> None:
    assert (
        parse_content(
            frame(metadata=format_label_element(9, "d").replace("<copy", '<copy xmlns="urn:corolistener:copy:1"'))
        ).generation
        == 9
    )


# -- storage

DECLARED = ("/srv/shared", "/srv/shared/fast", "pool:images", "rbd:vms", "iscsi")
POOLS = {"pool:images": "/var/lib/images"}


@pytest.mark.parametrize(
    ("xml", "storage"),
    [
        (disk("file", "file='/srv/shared/a.img'"), "/srv/shared"),
        (disk("file", "file='/srv/shared/fast/a.img'"), "/srv/shared/fast"),
        (disk("file", "file='/srv/shared2/a.img'"), None),
        (disk("file", "file='/srv/shared/../own/a.img'"), None),
        (disk("file", "file='/var/lib/images/a.img'"), "pool:images"),
        (disk("volume", "pool='images' volume='a'"), "pool:images"),
        (disk("volume", "pool='others' volume='a'"), None),
        (disk("network", "protocol='rbd' name='vms/a'"), "rbd:vms"),
        (disk("network", "protocol='rbd' name='other/a'"), None),
        (disk("network", "protocol='iscsi' name='iqn.2026-01.x:a/1'"), "iscsi"),
        (disk("network", "protocol='nbd' name='a'"), None),
        (disk("block", "dev='/dev/sda'"), None),
    ],
)
def test_where_a_disk_lies(xml: str, storage: str | None) -> None:
    (found,) = parse_content(frame(xml)).disks
    assert find_shared_storage(found, DECLARED, POOLS) == storage


def test_any_pool_of_rbd() -> None:
    assert find_shared_storage(Disk("vda", "rbd", "other/a"), ("rbd",), {}) == "rbd"


def test_what_a_vm_can_run_without() -> None:
    assert parse_content(frame(disk("file", "file='/iso'", "cdrom", "<readonly/>"))).disks == ()
    assert parse_content(frame(disk("file", "file='/iso'", "cdrom"))).disks == ()
    assert parse_content(frame("<disk type='file' device='floppy'><target dev='fda'/></disk>")).disks == ()


def test_an_image_that_another_one_is_based_on_counts() -> None:
    based = "<backingStore type='file'><source file='/own/base.img'/><backingStore/></backingStore>"
    found = parse_content(frame(disk("file", "file='/srv/shared/a.img'", more=based))).disks
    assert [each.place for each in found] == ["/srv/shared/a.img", "/own/base.img"]


def judged(devices: str, manage: Manage, metadata: str = "") -> tuple[frozenset[NodeId] | None, frozenset[str], str]:
    found = parse_content(frame(devices, metadata))
    rules = Rules(VmSettings("qemu:///system", manage, DECLARED), ME, POOLS)
    vm, why = build_vm_and_why_unmanaged(VmName("web"), found, found, rules, "")
    return vm.nodes, vm.storages, why


def test_whose_a_vm_is() -> None:
    shared, local = disk("file", "file='/srv/shared/a'"), disk("file", "file='/own/a'")
    assert judged(shared, Manage.SHARED) == (None, {"/srv/shared"}, "")
    assert judged("", Manage.SHARED) == (None, frozenset(), "")
    assert judged(local, Manage.SHARED)[2] == "not on shared storage: vda: /own/a"
    assert judged(shared + local, Manage.ALL) == ({ME}, {"/srv/shared"}, "")
    assert judged(local, Manage.ALL, VM.format("", "<v:node>7</v:node>"))[0] == frozenset(), "nowhere"
    for manage in Manage:
        assert judged(shared, manage, VM.format("manage='no'", ""))[2] == "its metadata says manage no"
    assert judged(shared, Manage.TAGGED)[2] == "its metadata does not say manage yes"
    assert judged(local, Manage.TAGGED, VM.format("manage='yes'", "")) == ({ME}, frozenset(), "")
    assert "device of the node" in judged("<hostdev type='pci'/>", Manage.SHARED)[2]
    assert "/own" in judged("<filesystem><source dir='/own'/></filesystem>", Manage.SHARED)[2]


def judged_instance(defined: str, running: str) -> tuple[frozenset[NodeId] | None, list[TieKind], str]:
    rules = Rules(VmSettings("qemu:///system", Manage.SHARED, DECLARED), ME, POOLS)
    written = parse_content(frame(defined))
    live = parse_content(frame(running))
    vm, why = build_vm_and_why_unmanaged(VmName("web"), written, live, rules, "")
    return vm.nodes, [each.kind for each in ties_of(vm)], why


ROOT = disk("file", "file='/srv/shared/a'")


@pytest.mark.parametrize(
    "device",
    [
        disk("file", "file='/srv/shared/b'").replace("vda", "vdb"),
        disk("block", "dev='/dev/sdc'").replace("vda", "vdb"),
        disk("file", "file='/own/a.iso'", "cdrom").replace("vda", "sda"),
        "<hostdev type='usb'/>",
        "<interface type='hostdev'/>",
        "<filesystem><driver type='virtiofs'/><source dir='/own'/></filesystem>",
    ],
)
def test_what_is_attached_only_to_the_instance_ties_nothing(device: str) -> None:
    assert judged_instance(ROOT, ROOT + device) == (None, [], "")


def test_a_replaced_disk_ties_its_vm() -> None:
    assert judged_instance(ROOT, ROOT.replace("/a", "/b")) == (None, [TieKind.LAST_DISKS], "")
    optional = ROOT.replace("<source ", "<source startupPolicy='optional' ")
    assert judged_instance(optional, ROOT.replace("/a", "/b"))[1] == [TieKind.LAST_DISKS]
    local = judged_instance(ROOT, disk("file", "file='/own/a'"))
    assert local == ({ME}, [TieKind.LAST_DISKS, TieKind.LOCAL_DISK], "not on shared storage: vda: /own/a")


@pytest.mark.parametrize(
    ("source", "tied"),
    [
        ("<source startupPolicy='optional'><vendor id='0x1'/><product id='0x2'/></source>", False),
        ("<source startupPolicy='requisite'><vendor id='0x1'/><product id='0x2'/></source>", True),
        ("<source startupPolicy='optional'><address bus='1' device='2'/></source>", True),
    ],
)
def test_a_usb_device_ties_its_vm_unless_it_is_optional_and_named(source: str, tied: bool) -> None:
    assert bool(judged(f"<hostdev type='usb'>{source}</hostdev>", Manage.SHARED)[2]) == tied


@pytest.mark.parametrize(
    ("cpu", "disabled"),
    [
        ("<cpu mode='host-passthrough'/>", set()),
        ("<cpu mode='maximum'><feature policy='disable' name='avx2'/></cpu>", {"avx2"}),
        ("<cpu mode='custom'><model>Westmere</model></cpu>", None),
    ],
)
def test_an_instance_reports_that_it_has_the_processor_of_its_host(cpu: str, disabled: set[str] | None) -> None:
    live = parse_content(f"<domain type='kvm'>{cpu}</domain>")
    rules = Rules(VmSettings(), ME, POOLS)
    vm, _ = build_vm_and_why_unmanaged(VmName("web"), parse_content(frame("")), live, rules, "")
    assert vm.later.host_cpu == disabled


def test_a_directory_on_the_share_ties_nothing() -> None:
    assert judged("<filesystem><source dir='/srv/shared/www'/></filesystem>", Manage.SHARED) == (None, {"/srv/shared"}, "")
    assert judged("<filesystem><source socket='/run/fs'/></filesystem>", Manage.SHARED)[2]


# -- the target of a migration


@pytest.mark.parametrize(
    ("uri", "kind", "address", "expected"),
    [
        ("", QEMU, "10.0.0.2", ("qemu+tls://10.0.0.2/system", "tcp://10.0.0.2", False)),
        ("", XEN, "fd00::2", ("xen+tls://[fd00::2]/system", "tcp://[fd00::2]", False)),
        ("qemu+tcp://{address}/system?unsafe=1", QEMU, "fd00::2", ("qemu+tcp://[fd00::2]/system", "tcp://[fd00::2]", True)),
        (
            "qemu+ssh://root@{address}/system?keyfile=/etc/key&unsafe=0",
            QEMU,
            "n2",
            ("qemu+ssh://root@n2/system?keyfile=/etc/key", "tcp://n2", False),
        ),
    ],
)
def test_where_a_vm_migrates_to(uri: str, kind, address: str, expected: tuple[str, str, bool]) -> None:
    found = migration_target(uri, kind, address)
    assert (found.uri, found.data, found.unsafe) == expected


def test_a_hypervisor_that_does_not_migrate() -> None:
    with pytest.raises(ValueError, match="set migrate_uri"):
        migration_target("", TEST, "n2")


# -- what else a VM needs from its node

MANY = """<domain type='kvm'><name>web</name><uuid>u</uuid><memory>65536</memory><vcpu>1</vcpu>
<memoryBacking><hugepages><page size='2' unit='M'/></hugepages></memoryBacking>
<cpu mode='custom' match='exact' check='partial'><model fallback='forbid'>Skylake-Server</model>
<feature policy='require' name='vmx'/><feature policy='disable' name='hle'/></cpu>
<os><type arch='x86_64' machine='pc-q35-7.2'>hvm</type><loader type='pflash'>/usr/share/OVMF/OVMF_CODE.fd</loader>
<nvram template='/usr/share/OVMF/OVMF_VARS.fd'>{nvram}</nvram><kernel>/boot/guest</kernel></os>
<devices><emulator>/usr/bin/qemu-system-x86_64</emulator>
<interface type='bridge'><source bridge='vmbr0'/></interface><interface type='network'><source network='default'/></interface>
<interface type='direct'><source dev='eth1' mode='bridge'/></interface><interface type='user'/>
<serial type='pty'><source path='/dev/pts/3'/></serial><serial type='dev'><source path='/dev/ttyS0'/></serial>
<console type='file'><source path='/var/log/guests/web.log'/></console>
<channel type='unix'><source mode='bind' path='/run/guests/web.sock'/></channel>
<tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm></devices></domain>"""
NEEDED = {
    *("file /dev/kvm", "file /usr/share/OVMF/OVMF_CODE.fd", "file /boot/guest", "file /usr/bin/qemu-system-x86_64"),
    *("machine pc-q35-7.2", "hugepages 2048 KiB", "bridge vmbr0", "network default", "device eth1"),
    *("cpu Skylake-Server -hle", "cpu-feature vmx", "file /dev/ttyS0", "directory /var/log/guests", "directory /run/guests"),
}


def judged_needs(nvram: str) -> tuple[frozenset[Need], frozenset[str]]:
    found = parse_content(MANY.format(nvram=nvram))
    vm, why = build_vm_and_why_unmanaged(
        VmName("web"), found, found, Rules(VmSettings("qemu:///system", Manage.SHARED, DECLARED), ME, POOLS), ""
    )
    assert (vm.nodes, why) == (None, ""), "it is in the cluster's care, and may be migrated to any node"
    return needs_of(vm), vm.storages


def test_what_a_definition_needs_from_a_node() -> None:
    assert judged_needs("/var/lib/libvirt/qemu/nvram/web.fd") == (
        NEEDED | {Tie(VARIABLES), Tie(TPM_STATE)},
        frozenset(),
    )
    assert judged_needs("/srv/shared/web.fd") == (NEEDED | {Tie(TPM_STATE)}, {"/srv/shared"})
    assert parse_content(frame()).needs == ("file /dev/kvm",)


@pytest.mark.parametrize(
    ("device", "need"),
    [
        ("<interface type='user'><filterref filter='clean-traffic'/></interface>", "filter clean-traffic"),
        ("<interface type='user'><rom file='/srv/pxe.rom'/></interface>", "file /srv/pxe.rom"),
        ("<interface type='vhostuser'><source path='/run/ovs/1' mode='client'/></interface>", "file /run/ovs/1"),
        ("<disk type='network'><source><auth><secret type='ceph' uuid='1-2'/></auth></source></disk>", "secret 1-2"),
        ("<rng><backend model='random'>/dev/hwrng</backend></rng>", "file /dev/hwrng"),
        ("<serial type='pty'><log file='/var/log/vms/web'/></serial>", "directory /var/log/vms"),
        ("<channel type='unix'><source mode='connect' path='/run/agent'/></channel>", "file /run/agent"),
    ],
)
def test_what_a_device_needs(device: str, need: str) -> None:
    assert parse_content(f"<domain><devices>{device}</devices></domain>").needs == (need,)


@pytest.mark.parametrize("device", ["<interface type='hostdev'/>", "<input type='evdev'><source dev='/dev/input/1'/></input>"])
def test_a_device_of_the_node_binds_in_any_notation(device: str) -> None:
    assert parse_content(f"<domain><devices>{device}</devices></domain>").bound.startswith("a device of the node")


def test_broken_hugepages_need_no_certain_size() -> None:
    for size in ("x", "9" * 5000, "-1", ""):
        xml = f"<domain><memoryBacking><hugepages><page size='{size}' unit='M'/></hugepages></memoryBacking></domain>"
        assert parse_content(xml).needs == ()
    assert parse_content("<domain><memoryBacking><hugepages/></memoryBacking></domain>").needs == ("hugepages of any size",)


def test_a_medium_may_be_missing_and_the_definition_stays_the_same() -> None:
    plain = frame(
        disk("file", "file='/srv/shared/a'") + disk("file", "file='/iso'", "cdrom") + disk("block", "dev='/f'", "floppy")
    )
    eased = with_optional_media(plain)
    assert eased.count("startupPolicy='optional'") == 2
    assert "<source file='/srv/shared/a'/>" in eased
    assert with_optional_media(eased) == eased
    assert canonical_definition(eased) == canonical_definition(plain)
    assert with_optional_media(canonical_definition(plain).decode()).count("startupPolicy='optional'") == 2
    assert with_optional_media(eased.replace("optional", "mandatory")) == eased
    network = frame(disk("network", "protocol='rbd' name='a'", "cdrom"))
    assert with_optional_media(network) == network


def test_an_edit_keeps_what_a_later_release_has_written() -> None:
    ours = '<c:vm xmlns:c="urn:corolistener:vm:1" priority="1" weight="3"><c:apart>x</c:apart><c:zone a="b">z</c:zone></c:vm>'
    element = format_policy_element(Policy(priority=2), f"<domain><metadata>{ours}</metadata></domain>")
    assert element == '<vm weight="3" priority="2"><zone a="b">z</zone></vm>'
