"""What a VM starts from, and what else in a definition ties it to a host."""

import asyncio
import socket
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import pytest

from corolistener.core.model import origin
from corolistener.core.protocol.events import Result
from corolistener.effects.vm import files
from corolistener.effects.vm.domain_xml import Content, describe_live_only_changes, per_disk_fingerprints
from corolistener.effects.vm.needs import exists_on_this_node, required_resources
from corolistener.effects.vm.starting import (
    local_console_replacements,
    target_console_replacements,
    with_console_addresses,
    with_free_ports,
)
from corolistener.ids import NodeId

from .stages import ME, RUNNING, SUSPENDED, Pretended, Qemu, eventually, opened


@pytest.mark.parametrize(("last", "image"), [(ME, "-new.img"), (NodeId(2), "web.img")])
def test_only_the_origin_keeps_a_different_definition(pretended: Pretended, last: NodeId, image: str) -> None:
    async def story() -> None:
        async with opened(pretended):
            vm = pretended.vm("web")
            await pretended.start(vm)
            await pretended.see(vm, SUSPENDED, 1)
            known = pretended.told.instances[vm.name].vm
            await pretended.stop(vm)
            pretended.hand.defineXML(pretended.text(vm.name).replace(".img", "-new.img"))
            assert (await pretended.start(origin.with_origin_at(known, last, known.definition), 2)).result is Result.DONE
            assert image in pretended.domain(vm).XMLDesc(0)

    asyncio.run(story())


def test_a_transient_vm_on_a_local_disk_does_not_start_from_the_shared_copy(pretended: Pretended) -> None:
    async def story() -> None:
        async with opened(pretended):
            vm = pretended.vm("web")
            pretended.hand.createXML(pretended.text(vm.name).replace("/srv/shared", "/srv/own"))
            await pretended.see(vm, RUNNING)
            row = origin.with_origin_at(
                replace(pretended.told.instances[vm.name].vm, definition=vm.definition), ME, vm.definition
            )
            await pretended.stop(vm)
            refused = await pretended.start(row, 2)
            assert (refused.result, "vm start --force" in refused.why) == (Result.REFUSED, True)
            assert (await pretended.start(origin.with_any_disks(row), 3)).result is Result.DONE

    asyncio.run(story())


@pytest.mark.parametrize(
    ("began", "written", "live", "told"),
    [
        ("a", "a", "a", []),
        ("a", "b", "a", []),  # edited for the next start
        ("a", "ab", "a", []),
        ("ab", "a", "ab", []),
        ("a", "b", "b", []),  # a snapshot
        ("a", "a", "ab", []),  # attached
        ("ab", "ab", "a", []),  # detached
        ("ab", "ab", "ac", ["with c", "without b"]),
        ("a", "b", "c", ["with c"]),  # a snapshot, and then a pivot that the definition lacks
        (None, "a", "b", ["with b", "without a"]),  # `virsh create` beside a definition
    ],
)
def test_disks_that_only_the_instance_has_replaced(began: str | None, written: str, live: str, told: list[str]) -> None:
    instance = Content("u", data=frozenset(live), began=began and per_disk_fingerprints(began))
    assert describe_live_only_changes(Content("u", data=frozenset(written)), instance) == told


@pytest.mark.parametrize(
    ("xml", "needs"),
    [
        ("<cputune><vcpupin vcpu='0' cpuset='2-63,^70'/></cputune>", ["directory /sys/devices/system/cpu/cpu63"]),
        ("<vcpu cpuset='0'>1</vcpu><numatune><memory nodeset='1'/></numatune>", ["directory /sys/devices/system/node/node1"]),
        ("<devices><graphics type='vnc' listen='192.0.2.7'/></devices>", []),
        ("<devices><graphics type='vnc' listen='0.0.0.0'/><graphics type='spice' listen='::1'/></devices>", []),
        ("<devices><serial type='tcp'><source mode='bind' host='192.0.2.7'/></serial></devices>", ["address 192.0.2.7"]),
        ("<devices><graphics><listen type='network' network='n'/></graphics></devices>", ["network n"]),
        ("<devices><graphics><listen type='socket' socket='/run/a/b'/></graphics></devices>", ["directory /run/a"]),
        ("<devices><graphics socket='/var/lib/libvirt/qemu/domain-3-web/vnc.sock'/></devices>", []),
        ("<devices><interface type='ethernet'><target dev='tap7' managed='no'/></interface></devices>", ["device tap7"]),
        ("<devices><disk><auth><secret type='ceph' usage='a b'/></auth></disk></devices>", ["secret-for ceph a b"]),
        ("<devices><vsock model='virtio'/></devices>", ["file /dev/vhost-vsock"]),
        ("<seclabel model='selinux'/><seclabel model='none'/>", ["security-driver selinux"]),
        (
            "<memory unit='KiB'>4096</memory><memoryBacking><hugepages/></memoryBacking>",
            ["hugepages of any size", "hugepage-memory 4096 KiB"],
        ),
    ],
)
def test_what_ties_a_definition_to_a_host_is_a_need(xml: str, needs: list[str]) -> None:
    assert list(required_resources(ElementTree.fromstring(f"<domain>{xml}</domain>"))) == needs


def test_addresses_and_huge_pages_are_measured() -> None:
    assert exists_on_this_node("address 127.0.0.1")
    assert not exists_on_this_node("address no address")
    assert not exists_on_this_node(f"hugepage-memory {1 << 50} KiB")


def test_libvirt_is_asked_for_secrets_and_security_drivers(qemu: Qemu) -> None:
    async def story() -> None:
        async with opened(qemu):
            missing = frozenset({"security-driver selinux", "secret 00000000-0000-4000-8000-000000000001"})
            qemu.effect_.set_needed_resources(missing | {"security-driver dac"})
            await eventually(lambda: any(each and each.lacks == missing for each in qemu.told.capacities))

    asyncio.run(story())


def test_a_console_whose_port_is_in_use_gets_another() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        xml = f"<graphics type='vnc' port='{port}' autoport='no' listen='127.0.0.1'>"
        assert with_free_ports(xml) == ("<graphics type='vnc' autoport='yes' listen='127.0.0.1'>", [str(port)])
    assert with_free_ports(xml) == (xml, [])


def test_a_console_on_an_address_that_this_node_lacks_is_not_opened_to_another_network() -> None:
    console = "<graphics type='vnc' passwd='{1}' listen='{0}'><listen type='address' address='{0}'/></graphics>"
    xml = f"<domain><devices>{console}</devices></domain>"
    foreign = xml.format("203.0.113.7", "203.0.113.7")
    assert with_console_addresses(foreign, local_console_replacements(foreign)) == xml.format("127.0.0.1", "203.0.113.7")
    assert target_console_replacements(foreign, ("", "127.0.0.1")) == {}
    assert [local_console_replacements(xml.format(each, "")) for each in ("0.0.0.0", "127.0.0.1", "::")] == [{}] * 3


def test_a_written_definition_ends_the_wait(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        watched = files.DefinitionFiles((str(tmp_path),))
        await watched.wait_until_check_due()
        watched.poll_changed_vms()
        monkeypatch.setattr(files, "EVERY_S", 3600)
        (tmp_path / "web.xml").touch()
        await asyncio.wait_for(watched.wait_until_check_due(), 60)
        assert watched.poll_changed_vms() == {"web"}
        watched.close()

    asyncio.run(story())
