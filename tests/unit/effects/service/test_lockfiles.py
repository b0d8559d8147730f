"""Tests lock files in real directories, including cases in which something else already occupies the path."""

import asyncio
import errno
import json
import os
import socket
import stat
import subprocess
import sys
import threading
from contextlib import asynccontextmanager

import pytest

from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import Lock, ReleaseLock, TakeLock, Until
from corolistener.core.protocol.events import Result
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.service import lockfiles
from corolistener.effects.service.lockfiles import LockFiles
from corolistener.errors import EffectError
from corolistener.ids import Instant, NodeId, Ticket
from unit.effects.conftest import in_mounts_of_its_own, libc, root

BOOT, EARLIER = "6f9619ff-8b86-4011-b42d-00c04fc964ff", "00000000-0000-4000-8000-000000000000"
NAME = ".lock.vmmgr.service"
UNTIL = Until(RingId(12, NodeId(4)), Instant(1 << 40))
TAKE = TakeLock(Ticket(1), Lock.SERVICE, UNTIL, Reason.ELECTED)
RELEASE = ReleaseLock(Ticket(2), Lock.SERVICE, Reason.NOT_MASTER)
NOBODY = 65534


@asynccontextmanager
async def opened(directory, node=4, boot=BOOT):
    effect = LockFiles(str(directory), node, boot)
    await effect.open()
    try:
        yield effect
    finally:
        await effect.close()


def perform(directory, *actions, **who):
    """Perform the actions in order, as a single process would. Returns the `facts` of each outcome."""

    async def story():
        async with opened(directory, **who) as effect:
            outcomes = [await effect.perform(action) for action in actions]
            assert {outcome.result for outcome in outcomes} == {Result.DONE}
            return [dict(outcome.facts) for outcome in outcomes]

    return asyncio.run(story())


def content(node=4, boot=BOOT, generation=12):
    return {"node": node, "boot": boot, "generation": generation}


def is_taken(directory):
    path = directory / NAME
    assert json.loads(path.read_text()) == content()
    assert path.read_text().count("\n") == 1
    found = path.lstat()
    assert stat.S_ISREG(found.st_mode)
    assert (stat.S_IMODE(found.st_mode), found.st_uid) == (0o600, os.geteuid())
    return True


def asides(directory):
    return sorted(path for path in directory.iterdir() if path.name.startswith(NAME + ".aside-"))


def test_taken_and_released(tmp_path):
    assert perform(tmp_path, TAKE) == [{}]
    assert is_taken(tmp_path)
    assert perform(tmp_path, RELEASE) == [{"removed": str(tmp_path / NAME)}]
    assert list(tmp_path.iterdir()) == []


def test_each_is_idempotent_and_a_new_process_adopts(tmp_path):
    assert perform(tmp_path, TAKE, TAKE) == [{}, {"kept": "yes"}]
    inode = (tmp_path / NAME).stat().st_ino
    assert perform(tmp_path, TAKE) == [{"kept": "yes"}]
    assert (tmp_path / NAME).stat().st_ino == inode
    assert perform(tmp_path, RELEASE, RELEASE)[1] == {"absent": "yes"}


def test_the_umask_is_obeyed_by_nobody(tmp_path):
    old = os.umask(0)
    try:
        perform(tmp_path, TAKE)
    finally:
        os.umask(old)
    assert is_taken(tmp_path)


def file_of_ours(path, **fields):
    path.write_text(json.dumps(content() | fields) + "\n")


def foreign_file(path):
    file_of_ours(path)
    os.chown(path, NOBODY, NOBODY)


def symlink(path):
    (path.parent / "target").write_text("precious")
    path.symlink_to("target")


def symlink_to_a_lock(path):
    file_of_ours(path.parent / "target")
    path.symlink_to("target")


def full_directory(path):
    path.mkdir()
    (path / "inside").write_text("x")


def bound_socket(path):
    with socket.socket(socket.AF_UNIX) as found:
        found.bind(str(path))


STRANGERS = {
    "empty file": lambda path: path.write_text(""),
    "junk": lambda path: path.write_bytes(b"\xff{nothing"),
    "other JSON": lambda path: path.write_text("[1, 2]"),
    "no fields": lambda path: path.write_text("{}"),
    "endless": lambda path: path.write_text("[" * 100_000),
    "earlier boot": lambda path: file_of_ours(path, boot=EARLIER),
    "other node": lambda path: file_of_ours(path, node=5),
    "symbolic link": symlink,
    "link to a lock": symlink_to_a_lock,
    "dangling link": lambda path: path.symlink_to("nowhere"),
    "link to itself": lambda path: path.symlink_to(path.name),
    "directory": full_directory,
    "fifo": os.mkfifo,
    "socket": bound_socket,
    "foreign file": pytest.param(foreign_file, marks=root),
    "device": pytest.param(lambda path: os.mknod(path, stat.S_IFCHR | 0o666, os.makedev(1, 5)), marks=root),
}
BY = pytest.mark.parametrize("occupy", list(STRANGERS.values()), ids=[name.replace(" ", "-") for name in STRANGERS])


async def unprepared(directory, action):
    """Perform an action without the startup cleanup, to simulate a foreign file that appeared after startup."""
    effect = LockFiles(str(directory), 4, BOOT)
    try:
        return dict((await effect.perform(action)).facts)
    finally:
        await effect.close()


@BY
def test_whatever_stands_in_the_way_is_put_aside(tmp_path, occupy):
    occupy(tmp_path / NAME)
    before = (tmp_path / NAME).lstat()
    facts = asyncio.run(unprepared(tmp_path, TAKE))
    assert is_taken(tmp_path)
    assert [str(path) for path in asides(tmp_path)] == [facts["aside"]]
    after = asides(tmp_path)[0].lstat()
    assert (after.st_ino, after.st_mode, after.st_uid) == (before.st_ino, before.st_mode, before.st_uid)
    if (tmp_path / "target").exists():
        assert "precious" in (tmp_path / "target").read_text() or "boot" in (tmp_path / "target").read_text()


@BY
def test_without_an_exchange_of_names_too(tmp_path, occupy, monkeypatch):
    monkeypatch.setattr(lockfiles, "_exchange_paths", lambda one, other: errno.EINVAL)
    occupy(tmp_path / NAME)
    inode = (tmp_path / NAME).lstat().st_ino
    facts = asyncio.run(unprepared(tmp_path, TAKE))
    assert is_taken(tmp_path)
    assert [path.lstat().st_ino for path in asides(tmp_path)] == [inode]
    assert facts == {"aside": str(asides(tmp_path)[0])}


@BY
def test_after_a_release_the_name_is_free(tmp_path, occupy):
    occupy(tmp_path / NAME)
    stale = occupy is STRANGERS["earlier boot"]
    facts = asyncio.run(unprepared(tmp_path, RELEASE))
    assert not os.path.lexists(tmp_path / NAME)
    assert list(facts) == ["removed" if stale else "aside"], "a lock of our own goes, a stranger's thing stays to be seen"
    assert len(asides(tmp_path)) == (0 if stale else 1)


@BY
def test_at_start_only_locks_of_this_boot_keep_their_names(tmp_path, occupy):
    occupy(tmp_path / NAME)
    file_of_ours(tmp_path / ".lock.vmmgr.relocated")

    async def story():
        async with opened(tmp_path) as effect:
            return await effect.find_own_locks(), dict(effect.cleared)

    found, cleared = asyncio.run(story())
    assert found == (Lock.RELOCATED,)
    assert not os.path.lexists(tmp_path / NAME)
    assert set(cleared) <= {"removed", "aside"}
    assert len(cleared) == 1


def test_a_former_process_is_found(tmp_path):
    perform(tmp_path, TAKE, TakeLock(Ticket(3), Lock.RELOCATED, UNTIL, Reason.ELECTED))

    async def story(**who):
        async with opened(tmp_path, **who) as effect:
            return await effect.find_own_locks(), effect.cleared

    assert asyncio.run(story()) == ((Lock.SERVICE, Lock.RELOCATED), ())
    found, cleared = asyncio.run(story(boot=EARLIER))
    assert found == ()
    assert [name for name, _ in cleared] == ["removed", "removed"]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("kind", ["file", "mkdir"])
@pytest.mark.parametrize("exchange", [True, False], ids=["exchange", "no-exchange"])
def test_a_racing_stranger_does_not_win(tmp_path, kind, exchange, monkeypatch):
    """Another process keeps creating a file at the lock's path, while the lock is acquired and released a hundred times."""
    if not exchange:
        monkeypatch.setattr(lockfiles, "_exchange_paths", lambda one, other: errno.EINVAL)
    program = (
        "import os, sys\n"
        "name, kind = sys.argv[1:]\n"
        "for turn in range(3_000_000):\n"
        "    try: os.mkdir(name) if kind == 'mkdir' else os.close(os.open(name, os.O_CREAT | os.O_EXCL))\n"
        "    except OSError: pass\n"
        "    if turn == 0: print(flush=True)\n"  # on a busy machine, only this first win is certain
    )
    racer = subprocess.Popen([sys.executable, "-c", program, str(tmp_path / NAME), kind], stdout=subprocess.PIPE)
    assert racer.stdout is not None
    racer.stdout.readline()

    async def story():
        beaten = 0
        async with opened(tmp_path) as effect:
            for _ in range(100):
                outcome = await effect.perform(TAKE)
                beaten += "aside" in dict(outcome.facts)
                assert is_taken(tmp_path)
                await effect.perform(RELEASE)
        return beaten

    failure = ""
    try:
        beaten = asyncio.run(story())
    except EffectError as error:
        beaten, failure = 1, error.why
    finally:
        racer.kill()
        racer.wait()
        racer.stdout.close()
    assert beaten > 0, "the stranger was never there first: the race was none"
    # Without an atomic rename exchange, the other process may win the race for a while. The lane then reports the failure and
    # retries later.
    assert not failure or (not exchange and "again and again" in failure)


def test_a_directory_that_is_missing(tmp_path):
    missing = tmp_path / "missing"

    async def story():
        async with opened(missing) as effect:
            assert await effect.find_own_locks() == ()
            assert dict((await effect.perform(RELEASE)).facts) == {"absent": "yes"}
            with pytest.raises(EffectError, match=r"missing: No such file or directory: create it, or change the setting"):
                await effect.perform(TAKE)
            missing.write_text("")
            with pytest.raises(EffectError, match="Not a directory: create it"):
                await effect.perform(TAKE)
            assert dict((await effect.perform(RELEASE)).facts) == {"absent": "yes"}
            missing.unlink()
            missing.mkdir()
            await effect.perform(TAKE)
        assert is_taken(missing)

    asyncio.run(story())


@root
def test_a_full_disk_does_not_block_a_takeover(tmp_path):
    def work():
        assert libc.mount(b"none", os.fsencode(tmp_path), b"tmpfs", 0, b"size=4096") == 0
        (tmp_path / "filler").write_bytes(b"x" * 4096)
        assert perform(tmp_path, TAKE) == [{"empty": "No space left on device"}]
        assert (tmp_path / NAME).stat().st_size == 0
        (tmp_path / "filler").unlink()
        assert set(asyncio.run(unprepared(tmp_path, TAKE))) == {"aside"}
        assert is_taken(tmp_path)

    in_mounts_of_its_own(work)


@root
def test_a_file_system_that_cannot_be_written(tmp_path):
    def work():
        assert libc.mount(b"none", os.fsencode(tmp_path), b"tmpfs", 0, b"") == 0
        file_of_ours(tmp_path / NAME, boot=EARLIER)
        assert libc.mount(b"none", os.fsencode(tmp_path), b"tmpfs", 0x20 | 1, b"") == 0

        async def story():
            async with opened(tmp_path) as effect:
                assert "Read-only file system: remount it" in dict(effect.cleared)["failed"]
                for action in (TAKE, RELEASE):
                    with pytest.raises(EffectError, match="Read-only file system: remount it"):
                        await effect.perform(action)

        asyncio.run(story())

    in_mounts_of_its_own(work)


@root
def test_something_mounted_on_the_name(tmp_path):
    def work():
        (tmp_path / NAME).mkdir()
        assert libc.mount(b"none", os.fsencode(tmp_path / NAME), b"tmpfs", 0, b"") == 0
        with pytest.raises(EffectError, match="busy"):
            asyncio.run(unprepared(tmp_path, TAKE))
        assert asides(tmp_path) == []

    in_mounts_of_its_own(work)


def test_what_hangs_does_not_overtake(tmp_path, monkeypatch):
    """A `take` that hangs on the disk and was cancelled must not create the lock after a later release."""
    hangs, inside = threading.Event(), threading.Event()
    create = lockfiles._create_lock_file

    def hanging(path, text):
        inside.set()
        assert hangs.wait(30)
        return create(path, text)

    monkeypatch.setattr(lockfiles, "_create_lock_file", hanging)

    async def story():
        async with opened(tmp_path) as effect:
            take = asyncio.ensure_future(effect.perform(TAKE))
            await asyncio.to_thread(inside.wait, 30)
            take.cancel()
            await asyncio.gather(take, return_exceptions=True)
            release = asyncio.ensure_future(effect.perform(RELEASE))
            await asyncio.sleep(0.05)
            assert not release.done()
            hangs.set()
            await release

    asyncio.run(story())
    assert not os.path.lexists(tmp_path / NAME)
