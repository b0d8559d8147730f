"""The end of an instance is reported only when its disk has answered. The disk is a real device whose requests hang."""

import asyncio
from dataclasses import replace

import pytest
from lab import disk

from corolistener.core.model.reports import Pause, VmState
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import StopVm, SuspendVm
from corolistener.core.protocol.events import INCOMING_DESTROYED, InstanceChanged, Listed, ObservedInstance, Outcome, Result
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.vm import late_writes
from corolistener.effects.vm.late_writes import WAITS, LateWrites
from corolistener.effects.vm.operations import ABSENT
from corolistener.errors import EffectError

from .stages import eventually
from .test_storage_watch import Node

WEB = Vm("web", 1024, uuid="1234", storages=frozenset({"/dev/lun"}))
RUNS = InstanceChanged("web", ObservedInstance(WEB, VmState.RUNNING, 3))
LINGERS = ObservedInstance(WEB, VmState.SUSPENDED, 3, pause=Pause.BUSY, immovable=WAITS)
STOP = StopVm(1, "web", Reason.OUTDATED, WEB.uuid)
SUSPEND = SuspendVm(1, "web", Reason.OUTDATED, WEB.uuid)
SHUT_DOWN = InstanceChanged("web", None, True)


@pytest.fixture
def shared(tmp_path, monkeypatch):
    if why := disk.cannot():
        pytest.skip(why)
    monkeypatch.setattr(late_writes, "PATIENCE_S", 0.2)
    with disk.SharedDisk(tmp_path) as made:
        yield made


def play(story, shared, run):
    """Run the story with a function that starts a daemon's process, and the list of the core's events."""

    async def main():
        told, device = [], shared.device(Node())
        async with asyncio.TaskGroup() as tasks:
            try:
                await story(lambda: LateWrites(str(run), told.append, lambda _: [device], tasks.create_task), told)
            finally:
                shared.set(disk.Manner.WORKS, Node())

    asyncio.run(main())


def test_an_instance_lingers_until_its_disk_answers(shared, tmp_path, monkeypatch):
    async def story(start, told):
        writes = start()
        writes.forward_or_hold_back(RUNS)
        shared.set(disk.Manner.HANGS, Node())
        writes.forward_or_hold_back(SHUT_DOWN)
        await eventually(lambda: len(told) == 2, lambda: told)
        with monkeypatch.context() as patch, pytest.raises(EffectError, match="wait for the storage"):  # noqa: PT012
            patch.setattr(late_writes, "ACTION_S", 0.2)
            await writes.await_flush_after_action(STOP, ABSENT)
        assert told == [RUNS, InstanceChanged("web", LINGERS)]
        shared.set(disk.Manner.WORKS, Node())
        await writes.await_flush_after_action(STOP, ABSENT)
        assert told[2:] == [SHUT_DOWN]
        assert not list((tmp_path / "writers").iterdir())

    play(story, shared, tmp_path)


def test_the_next_process_knows_an_instance_that_has_ended_unseen(shared, tmp_path):
    async def story(start, told):
        start().forward_or_hold_back(RUNS)
        shared.set(disk.Manner.HANGS, Node())
        writes = start()
        await writes.flush_vanished_writers(running=())
        writes.forward_or_hold_back(Listed(()))
        assert told == [RUNS, Listed((LINGERS,))]
        shared.set(disk.Manner.WORKS, Node())
        await writes.await_flush_after_action(STOP, ABSENT)
        assert told[-1] == InstanceChanged("web", None, None)

    play(story, shared, tmp_path)


def test_an_error_is_an_answer(shared, tmp_path):
    async def story(start, told):
        writes = start()
        writes.forward_or_hold_back(RUNS)
        shared.set(disk.Manner.FAILS, Node())
        await writes.await_flush_after_action(STOP, ABSENT)
        writes.forward_or_hold_back(SHUT_DOWN)
        assert told == [RUNS, SHUT_DOWN]

    play(story, shared, tmp_path)


@pytest.mark.parametrize("end", ["os.kill(os.getpid(), 9)", "os._exit(1)"], ids=["killed", "failed"])
def test_the_death_of_the_worker_is_no_answer(shared, tmp_path, monkeypatch, end):
    worker = tmp_path / "worker.py"
    worker.write_text(f"import os; open(__file__, 'w').write('import os; os.unlink(__file__)'); {end}")
    monkeypatch.setattr(late_writes.share_files, "__file__", str(worker))
    monkeypatch.setattr(late_writes, "AGAIN_S", 0)

    async def story(start, told):
        writes = start()
        writes.forward_or_hold_back(RUNS)
        writes.forward_or_hold_back(SHUT_DOWN)
        await eventually(lambda: SHUT_DOWN in told, lambda: told)

    play(story, shared, tmp_path)
    assert not worker.exists(), "a second worker has run"


def test_after_a_boot_no_instance_lingers(shared, tmp_path):
    async def story(start, told):
        shared.set(disk.Manner.HANGS, Node())
        start().forward_or_hold_back(Listed(()))
        assert told == [Listed(())]

    play(story, shared, tmp_path)


@pytest.mark.parametrize(
    ("action", "outcome"),
    [(STOP, ABSENT), (SUSPEND, ABSENT), (SUSPEND, Outcome(Result.DONE, facts=(INCOMING_DESTROYED,)))],
    ids=["stopped", "gone", "arriving"],
)
def test_no_end_is_confirmed_while_a_file_without_a_path_hangs(tmp_path, monkeypatch, action, outcome):
    """All paths answer, so a flush would succeed."""
    monkeypatch.setattr(late_writes, "AGAIN_S", 0)
    monkeypatch.setattr(late_writes, "ACTION_S", 0)
    told = []
    looks = []

    def hangs(name):
        looks.append(name)
        return True

    async def story():
        writes = LateWrites("", told.append, lambda _: [str(tmp_path)], asyncio.create_task, hangs)
        writes.forward_or_hold_back(RUNS)
        with pytest.raises(EffectError, match="wait for the storage"):
            await writes.await_flush_after_action(action, outcome)
        writes.forward_or_hold_back(SHUT_DOWN)
        await eventually(lambda: len(looks) > 1 or SHUT_DOWN in told, lambda: told)
        assert SHUT_DOWN not in told

    asyncio.run(story())


@pytest.mark.parametrize(("turn_s", "begun"), [(60, late_writes.WORKERS_MOST), (0.01, 50)], ids=["young", "hanging"])
def test_only_the_workers_that_hang_grow_with_the_vms(monkeypatch, turn_s, begun):
    monkeypatch.setattr(late_writes, "TURN_S", turn_s)
    names = [f"vm{number}" for number in range(50)]
    told, workers = [], []

    async def story():
        answered = asyncio.Event()

        async def flush(paths):
            workers.append(paths)
            return await answered.wait()

        async with asyncio.TaskGroup() as tasks:
            writes = LateWrites("", told.append, lambda name: [name], tasks.create_task)
            monkeypatch.setattr(writes, "_run_flush_worker", flush)
            for name in names:
                writes.forward_or_hold_back(InstanceChanged(name, ObservedInstance(replace(WEB, name=name), VmState.RUNNING)))
                writes.forward_or_hold_back(InstanceChanged(name, None, True))
            try:
                await eventually(lambda: len(workers) >= begun)
                assert len(workers) == begun
            finally:
                answered.set()

    asyncio.run(story())
    assert sorted(each.name for each in told if each.instance is None) == sorted(names)
