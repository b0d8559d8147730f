"""The end of a QEMU process whose storage has failed."""

import select
import signal
import subprocess
import uuid

from corolistener.effects.vm.drivers import leftovers


def test_a_process_that_waits_for_its_writes_is_killed_only_by_force(monkeypatch):
    monkeypatch.setattr(leftovers, "TERM_MS", 50)
    which, killer = str(uuid.uuid4()), leftovers.Killer()
    argv = ["sh", "-c", "trap '' TERM; echo; read line", "guest=web", "-uuid", which]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        with monkeypatch.context() as patch:
            patch.setattr(leftovers, "KILL_MS", 50)
            assert not killer.ensure_qemu_ended(which, force=False)
        assert process.poll() is None
        assert killer.ensure_qemu_ended(which, force=True)
        assert process.wait() == -signal.SIGKILL
    assert killer.ensure_qemu_ended(which, force=False)


def test_a_process_that_must_not_touch_its_disks_gets_no_sigterm():
    which = str(uuid.uuid4())
    argv = ["sh", "-c", "echo; read line", "guest=web", "-uuid", which]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        leftovers.kill_at_once(which)
        assert process.wait() == -signal.SIGKILL
    leftovers.kill_at_once(which)


def test_the_probe_follows_the_kill():
    which = str(uuid.uuid4())
    argv = ["sh", "-c", "echo; read line", "guest=web", "-uuid", which]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        assert leftovers.kill_at_once(which, lambda: bool(select.select([process.stdout], [], [], 5)[0]))
    assert not leftovers.kill_at_once(which, lambda: True)


def test_a_process_that_has_got_the_pid_since_is_spared(monkeypatch):
    argv = ["sh", "-c", "echo; read line", "guest=db", "-uuid", str(uuid.uuid4())]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        monkeypatch.setattr(leftovers, "qemu_pids_by_uuid", lambda: {"ended": process.pid})
        leftovers.kill_at_once("ended")
        assert process.poll() is None
