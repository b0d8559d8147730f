"""What the effect does with permits, marks and metadata. DRBD's programs are stand-ins; the rack has the real ones."""

import asyncio
from dataclasses import replace

import pytest

from corolistener.core.mirrors import trust
from corolistener.core.model.mirrors import Mirror, MirrorStage, Side
from corolistener.core.model.upkeep import SLICE
from corolistener.core.protocol.events import Result
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorStep
from corolistener.effects.mirror import helper, metadata, names, resident, run_files, steps
from corolistener.effects.mirror.effect import MirrorEffect
from corolistener.effects.mirror.run_files import Record
from corolistener.effects.mirror.tools import Tools
from corolistener.host import kernel, programs

WEB = Mirror("web", "new", 0, 1 << 30, (Side(1, "192.0.2.1"), Side(2, "192.0.2.2")), 1, MirrorStage.READY)
RECORD = Record("web", "new", 0, 0, 1, WEB.size, WEB.size)
SITE = steps.Site(me=1, group="vg0", handler="/bin/true", address=lambda: "192.0.2.1", key=bytes, users=list, grown=print)
ALONE = """exists resource name:mirror-web role:Primary suspended:no
exists device name:mirror-web minor:7400 disk:UpToDate size:1048576
exists -
"""
DOWN = "exists -\n"
DISKLESS = ALONE.replace("UpToDate", "Diskless upper-pending:1")
FROZEN = ALONE.replace("suspended:no", "suspended:fencing")
WHOLE = f"exists peer-device name:mirror-web replication:Established peer-disk:UpToDate\n{ALONE}"
LVM = """#!/bin/sh
case $* in
    vgs*) echo 'disk|uuid|1|4294967296|4194304|0' ;;
    lvs*) for name in web web.meta; do echo "mirror-$name|1073741824||corolistener.mirror=new,corolistener.serial=1"; done ;;
esac
"""


@pytest.fixture(autouse=True)
def root(places, tmp_path, monkeypatch):
    """Each program notes its call in `calls`, and prints the file that has its name and `.says`."""
    for name in ("drbdsetup", "drbdadm", "drbdmeta"):
        (tmp_path / name).write_text(f'#!/bin/sh\necho {name} "$@" >>{tmp_path}/calls\ncat $0.says\n')
        (tmp_path / name).chmod(0o755)
        (tmp_path / f"{name}.says").touch()
    (tmp_path / "lvm").write_text(LVM)
    (tmp_path / "lvm").chmod(0o755)
    (tmp_path / "drbdmeta.says").write_text("A1:B0:C0:D0:1:1:1:1:0:1:0")
    monkeypatch.setitem(programs.ENVIRONMENT, "PATH", f"{tmp_path}:/usr/bin:/bin")
    run_files.write_record(RECORD)
    return tmp_path


def run_daemon(root, state, step, repairs=False, before=lambda: None):
    """Start the effect beside a running mirror, and do a step. Return the calls of programs."""

    async def run():
        listings = asyncio.Queue()
        effect = MirrorEffect(SITE, listings.put_nowait, pytest.fail)
        effect.open()
        try:
            async with asyncio.timeout(60):
                while not (await listings.get()).host.free:
                    pass
            before()
            await effect.perform(ChangeMirror(0, step, WEB, repairs))
        finally:
            await effect.close()

    (root / "drbdsetup.says").write_text(state)
    asyncio.run(run())
    return (root / "calls").read_text()


def test_a_starting_daemon_removes_the_permits_of_removed_mirrors(root):
    run_files.write_record(replace(RECORD, name="db", id="valid", slot=1))
    for name, key in (("web", "earlier"), ("gone", "removed"), ("db", "valid")):
        run_files.write_permit(replace(WEB, name=name, id=key))
    run_daemon(root, WHOLE, MirrorStep.CONNECT)
    assert run_files.read_permit_ids() == {"valid"}


def test_an_attach_removes_only_the_permit_of_another_mirror(root):
    run_daemon(root, DOWN, MirrorStep.ATTACH, before=lambda: run_files.write_permit(WEB))
    assert run_files.read_permit_ids() == {"new"}
    run_daemon(root, DOWN, MirrorStep.ATTACH, before=lambda: run_files.write_permit(replace(WEB, id="earlier")))
    assert not run_files.read_permit_ids()


def test_a_permit_comes_and_goes(root):
    run_daemon(root, ALONE, MirrorStep.PERMIT)
    assert names.permit_path("web").exists()
    run_daemon(root, ALONE, MirrorStep.FORBID)
    assert not names.permit_path("web").exists()


def test_a_running_mirror_gets_the_handler_for_failed_disks(root):
    assert "disk-options 7400 --on-io-error=call-local-io-error" in run_daemon(root, WHOLE, MirrorStep.CONNECT)
    text = run_files.file_path("web", "conf").read_text()
    assert "on-io-error call-local-io-error;" in text
    assert 'local-io-error "/bin/true local-io-error; exit";' in text


@pytest.mark.parametrize(
    ("state", "step"), [(WHOLE, MirrorStep.CONNECT), (DOWN, MirrorStep.ATTACH)], ids=["adopted", "attached"]
)
def test_the_handler_is_put_into_memory(root, monkeypatch, state, step):
    monkeypatch.setattr(resident, "DIRECTORY", root / "memory")
    monkeypatch.setattr(resident, "SHELL", root / "lvm")
    real = kernel.system_call
    monkeypatch.setattr(kernel, "system_call", lambda name, *more: real(name, *more) if name == "memfd_create" else 0)
    helper.PARAMETER.write_text("/sbin/drbdadm\n")
    run_daemon(root, state, step)
    assert resident.is_installed()


def test_the_mark_follows_the_listing(root):
    run_daemon(root, WHOLE, MirrorStep.FORBID)
    assert run_files.is_paired("web")
    run_daemon(root, ALONE, MirrorStep.FORBID)
    assert not run_files.is_paired("web")


def test_a_frozen_primary_is_not_resumed(root):
    run_files.file_path("web", "release").touch()
    assert "resume-io" not in run_daemon(root, FROZEN, MirrorStep.CONNECT)


def test_only_an_interrupted_attach_is_followed_by_a_resume(root):
    assert "resume-io" not in run_daemon(root, ALONE, MirrorStep.CONNECT)
    run_files.file_path("web", "release").touch()
    assert "resume-io" in run_daemon(root, ALONE, MirrorStep.CONNECT)


def test_a_source_that_has_failed_awaits_a_repair(root):
    names.failed_source_path("web").touch()
    assert "drbdadm attach" not in run_daemon(root, DOWN, MirrorStep.ATTACH)
    calls = run_daemon(root, DOWN, MirrorStep.ATTACH, repairs=True)
    assert calls.index("set-gi") < calls.index("drbdadm attach")


def test_a_source_is_not_attached_under_a_waiting_write(root):
    assert "drbdadm attach" not in run_daemon(root, DISKLESS, MirrorStep.ATTACH)
    assert "drbdadm attach" in run_daemon(root, DISKLESS.replace("pending:1", "pending:0"), MirrorStep.ATTACH)


@pytest.mark.parametrize(
    ("line", "last_call"),
    [
        pytest.param("A1:00:C0:D0:1:1:1:1:0:0:0", "get-gi", id="equal"),
        pytest.param("A1:B0:C0:D0:1:1:1:1:0:0:0", "set-gi :::::1::0::1 --force", id="ahead"),
        pytest.param("A1:B0:C0:D0:1:1:1:1:0:1:0", "set-gi :::::0::1::0 --force", id="feeding"),
        pytest.param("A1:B0:C0:D0:1:0:0:0:0:0:0", "get-gi", id="outdated"),
    ],
)
def test_the_flags_are_corrected(root, line, last_call):
    async def run():
        tools = Tools()
        found = await metadata.read_state(tools, "vg0", WEB)
        await metadata.write_changes(tools, "vg0", WEB, found, trust.metadata_for_attach(found, named=False))

    (root / "drbdmeta.says").write_text(line)
    asyncio.run(run())
    assert (root / "calls").read_text().endswith(f" {last_call}\n")


@pytest.fixture
def calls(machine, monkeypatch):
    machine.do("connect")
    machine.drbd.meet("UpToDate")
    calls = []
    setup = machine.drbd.setup

    def recorded(verb, *words):
        if verb != "events2":
            calls.append((verb, *words))
        return setup(verb, *words)

    monkeypatch.setattr(machine.drbd, "setup", recorded)
    return calls


def test_a_slice_has_its_own_end(machine, calls):
    for offset in (0, SLICE):
        assert (
            machine.wait(machine.effect.perform(ChangeMirror(0, MirrorStep.VERIFY, WEB, offset=offset))).result is Result.DONE
        )
    assert calls == [
        ("net-options", "ipv4:192.0.2.1:7400", "ipv4:192.0.2.2:7400", "--verify-alg=sha256"),
        ("verify", "7400", "--start=0", "--stop=2097152"),
        ("verify", "7400", "--start=2097152", "--stop=4194304"),
    ]


def test_a_slice_that_a_disk_has_ended_is_no_success(machine, calls):
    machine.during["verify"] = machine.drbd.lose_disk
    assert machine.refusal("verify") == "a disk or the link has failed"
    assert machine.refusal("verify") == "a disk or the link has failed"
    assert [each[0] for each in calls] == ["net-options", "verify"]
