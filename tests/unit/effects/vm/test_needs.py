"""Tests that a node reports what VMs need but it lacks, and that a VM starts and migrates even if its CD image is missing."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from xml.etree import ElementTree

import libvirt
import pytest
from lab.cluster import Cluster
from lab.hypervisor import domain_xml

from corolistener.core.model.needs import live_migration_needs, needs_of, resources_of
from corolistener.core.protocol.events import Result
from corolistener.effects.vm import needs, node_capacity
from corolistener.effects.vm.needs import exists_on_this_node
from corolistener.host.threads import run_in_thread

from .stages import RUNNING, SUSPENDED, Libvirt, Pretended, Qemu, clean, eventually, migration, opened, running, two_of

ISO = "/var/lib/guest.iso"
DRIVE = f"<disk type='file' device='cdrom'><source file='{ISO}'/><target dev='hdc' bus='ide'/><readonly/></disk>"


class WithCd(Qemu):
    """VMs with a CD whose file is not on shared storage."""

    def text(self, name: str) -> str:
        return super().text(name).replace("<controller", f"{DRIVE}<controller", 1)


@pytest.fixture
def pair(cluster: Cluster) -> Iterator[tuple[WithCd, WithCd]]:
    yield from two_of(WithCd, cluster)


def lacks(stage: Libvirt) -> frozenset[str]:
    capacity = stage.told.capacities[-1] if stage.told.capacities else None
    return capacity.lacks if capacity is not None else frozenset({"everything"})


def emptied(stage: Libvirt) -> list[object]:
    return [fields["medium"] for code, fields in stage.told.notes if code == "vm-medium-missing"]


def test_a_node_reports_what_it_lacks_until_it_is_there(pretended: Pretended, tmp_path: Path) -> None:
    async def story() -> None:
        there, missing = tmp_path / "there", tmp_path / "missing"
        there.touch()
        async with opened(pretended):
            local = {"device lo", f"file {there}", f"directory {tmp_path}", "network default"}
            gone = {"bridge no-such-br", f"file {missing}", f"directory {there}", "network none", "hugepages 3 KiB"}
            pretended.effect_.set_needed_resources(frozenset(local | gone))
            await eventually(lambda: lacks(pretended) == gone, lambda: lacks(pretended))
            missing.touch()
            await eventually(lambda: lacks(pretended) == gone - {f"file {missing}"}, lambda: lacks(pretended))

    asyncio.run(story())


def test_thousands_of_needs_cost_few_threads(pretended: Pretended, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Starting one thread for each needed item would stall the event loop, because the loop starts the threads."""
    started = list[Callable[[], object]]()

    def counted(function: Callable[[], object]) -> Awaitable[object]:
        started.append(function)
        return run_in_thread(function)

    async def story() -> None:
        async with opened(pretended):
            monkeypatch.setattr(node_capacity, "run_in_thread", counted)
            pretended.effect_.set_needed_resources(frozenset(f"file {tmp_path}/{number}" for number in range(3000)))
            await eventually(lambda: lacks(pretended) == {"file"}, lambda: lacks(pretended))
            assert 0 < len(started) < 10

    asyncio.run(story())


def test_a_hypervisor_without_trial_starts_misses_a_secret(pretended: Pretended) -> None:
    async def story() -> None:
        async with opened(pretended):
            pretended.effect_.set_needed_resources(frozenset({"secret-for ceph key"}))
            await eventually(lambda: lacks(pretended) == {"secret-for ceph key"}, lambda: lacks(pretended))

    asyncio.run(story())


def test_a_network_or_a_cpu_is_missing(qemu: Qemu) -> None:
    async def story() -> None:
        async with opened(qemu):
            vm = qemu.vm("typical")
            await qemu.start(vm)
            await qemu.see(vm, SUSPENDED, 1)
            (machine,) = (each for each in resources_of(qemu.told.instances[vm.name].vm) if each.startswith("machine pc-"))
            gone = {"cpu qemu64 +svm +vmx", "cpu no-such-model"}  # no CPU has both features
            gone |= {"network default", "filter clean-traffic"}  # this libvirt has no drivers for them
            qemu.effect_.set_needed_resources(frozenset({machine, "cpu qemu64 -svm", *gone}))
            await eventually(lambda: lacks(qemu) == gone, lambda: lacks(qemu))

    asyncio.run(story())


@pytest.mark.skipif(not Path("/dev/kvm").exists(), reason="needs KVM")
def test_a_vm_with_the_model_of_its_host_needs_that_cpu_only_for_a_migration(privileged: Qemu) -> None:
    qemu = privileged

    async def story() -> None:
        async with opened(qemu):
            vm = qemu.vm("modelled")
            text = domain_xml(vm.name, kvm=True).replace("<features>", "<cpu mode='host-model'/><features>")
            qemu.shelf[vm.name, vm.definition] = text.encode()
            assert (await qemu.start(vm)).why == ""
            await qemu.see(vm, SUSPENDED, 1)
            seen = qemu.told.instances[vm.name].vm
            assert "cpu-feature hypervisor" in live_migration_needs(seen) - needs_of(seen)
            qemu.effect_.set_needed_resources(live_migration_needs(seen) | {"cpu-feature ia64"})
            await eventually(lambda: "cpu-feature ia64" in lacks(qemu), lambda: lacks(qemu))
            print(seen.later, lacks(qemu))
            assert "cpu-feature hypervisor" not in lacks(qemu)

    asyncio.run(story())


def test_vms_are_watched_while_the_daemon_for_pools_is_away(monkeypatch: pytest.MonkeyPatch) -> None:
    """Debian has no modular libvirt daemons, so the test makes the library call fail as it would without virtstoraged."""

    def away(*_: object) -> None:
        raise libvirt.libvirtError("Failed to connect socket to '/run/libvirt/virtstoraged-sock'")

    async def story(stage: Libvirt) -> None:
        async with opened(stage):
            vm = stage.vm("web")
            stage.start_by_hand(vm)
            await stage.see(vm, RUNNING)
            await eventually(lambda: stage.told.capacities)
            assert "pool:default-pool" not in stage.told.capacities[-1].storages

    monkeypatch.setattr(libvirt.virConnect, "storagePoolLookupByName", away)
    for stage in clean(Pretended(shared_storage=("/srv/shared", "pool:default-pool"))):
        asyncio.run(story(stage))


def test_a_vm_starts_and_migrates_without_its_cd(pair: tuple[WithCd, WithCd], cluster: Cluster) -> None:
    """The CD image exists only on the first node. On the second node the drive is empty, and that node logs this."""

    async def story() -> None:
        one, two = pair
        iso = cluster.nodes[0].path(ISO)
        iso.write_bytes(bytes(2048 * 32))
        try:
            async with opened(one), opened(two):
                vm = await running(one, "disc")
                assert emptied(one) == []
                definition = one.told.instances[vm.name].vm.definition
                outcome = await one.do(migration(one, vm, two))
                assert outcome.result is Result.DONE, outcome.why
                await two.see(vm, RUNNING, 1)
                await eventually(lambda: emptied(two) == [ISO], lambda: two.told.notes)
                await eventually(lambda: two.told.instances[vm.name].vm.definition == definition, "it is the same VM")
                await two.stop(vm)
                await two.see(vm, None)
                outcome = await two.start(vm, 2)
                assert outcome.result is Result.DONE, outcome.why
                await eventually(lambda: emptied(two) == [ISO, ISO], lambda: two.told.notes)
        finally:
            iso.unlink()

    asyncio.run(story())


def test_a_kernel_without_huge_pages_lacks_them(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("corolistener.effects.vm.needs.HUGEPAGES", tmp_path / "missing")
    assert not exists_on_this_node("hugepages of any size")


@pytest.mark.parametrize(
    ("option", "value", "needed"),
    [
        ("-fw_cfg", "name=opt/com.coreos/config,file=/srv/web.ign", ["file /srv/web.ign"]),
        ("-chardev", "file,id=log,path=/srv/logs/web", ["directory /srv/logs"]),
        ("-append", "root=/dev/vda", []),
    ],
)
def test_paths_on_qemus_command_line_are_needs(option, value, needed):
    arguments = f"<q:arg value='{option}'/><q:arg value='{value}'/>"
    top = ElementTree.fromstring(f"<domain xmlns:q='qemu'><q:commandline>{arguments}</q:commandline></domain>")
    assert [each for each in needs.required_resources(top) if "/" in each] == needed
