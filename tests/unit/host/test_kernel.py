"""The fallbacks for old hosts, on real processes under a seccomp filter, and the rule that no module goes around them."""

import _signal
import asyncio
import ctypes
import errno
import os
import re
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
from lab import old_kernel

from corolistener.cli.checks import vms
from corolistener.cli.checks.findings import Found
from corolistener.effects.service import checks, lockfiles, processes
from corolistener.effects.vm.devices import probe
from corolistener.host import kernel
from corolistener.host.programs import Programs
from corolistener.settings.schema import Settings, Vms

PACKAGE = Path(kernel.__file__).parent.parent
ABSENT = re.compile(
    r"\b(pidfd_\w+|memfd_create|P_PIDFD|PidfdChildWatcher|copy_file_range|(os|fcntl)\.(MFD|RWF|F_\w*SEAL)\w*|MADV_FREE"
    r"|EPOLLEXCLUSIVE|IPPROTO_MPTCP|IPV6_(DONTFRAG|\w*PATHMTU)|SO_INCOMING_CPU|TCP_NOTSENT_LOWAT)\b"
    r"|(?i:libc)\.(?!inotify_)\w+\("
)
"""What conda-forge's Python for glibc 2.17 lacks, and functions that glibc 2.17 may lack."""
LINGERING = (
    "import ctypes, sys, threading; threading.Thread(target=sys.stdin.read).start(); ctypes.CDLL(None).pthread_exit(None)"
)
REUSE = """
import pathlib, subprocess
from corolistener.host import kernel
first = subprocess.Popen(["true"])
process = kernel.Process(first.pid)
first.wait()
pathlib.Path("/proc/sys/kernel/ns_last_pid").write_text(str(first.pid - 1))
second = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
process.send_signal(9)
print(second.pid == first.pid, process.wait_for_exit(0), end=" ")
second.communicate()
print(second.returncode)
"""

pytestmark = pytest.mark.skipif(os.uname().machine not in old_kernel.NEWEST, reason="no filter for this architecture")


@pytest.fixture(params=["new", "old-kernel", "container", "old-python"])
def on_host(request, monkeypatch):
    """Provide a function that calls its argument on such a host. The filter ends with its thread. No descriptor may be left."""
    filters = {"old-kernel": (errno.ENOSYS,), "container": (errno.EPERM, kernel.NUMBERS[os.uname().machine]["memfd_create"])}
    if request.param == "old-python":
        for module, name in ((os, "pidfd_open"), (os, "memfd_create"), (_signal, "pidfd_send_signal")):
            monkeypatch.delattr(module, name, raising=False)
        glibc = SimpleNamespace(syscall=ctypes.CDLL(None, use_errno=True).syscall)
        monkeypatch.setattr(ctypes, "CDLL", lambda *_, **__: glibc)

    def run(function):
        with ThreadPoolExecutor(1) as thread:
            if request.param in filters:
                thread.submit(old_kernel.confine, *filters[request.param]).result()
            before = set(os.listdir("/proc/self/fd"))
            result = thread.submit(function).result()
            assert len(os.listdir("/proc/self/fd")) <= len(before)
            return result

    return run


def test_the_filter_reaches_grandchildren():
    code = "from corolistener.host import kernel; kernel.system_call('pidfd_open', 1, 0)"
    words = old_kernel.command("sh", "-c", '"$0" -c "$1"; exit', sys.executable, code)
    assert "Function not implemented" in subprocess.run(words, capture_output=True, text=True, check=False, timeout=60).stderr


def test_a_program_gets_its_input_and_is_reaped(on_host):
    program, output = on_host(lambda: asyncio.run(Programs().run_with_output(["sh", "-c", "echo $$; cat; exit 3"], b"facts")))
    pid, facts = output.split()
    assert (program.code, facts, Path("/proc", pid).exists()) == (3, "facts", False)


def test_a_memory_file_has_no_path_and_is_not_inherited(on_host):
    def story():
        with open(kernel.create_memory_file("test"), "rb") as file:
            return os.fstat(file.fileno()).st_nlink, os.get_inheritable(file.fileno())

    assert on_host(story) == (0, False)


def test_the_end_of_a_process_is_noticed_before_it_is_reaped(on_host):
    async def story():
        assert not await checks._wait_for_exit(cat.pid, 0.01)
        asyncio.get_running_loop().call_later(0.01, cat.kill)
        assert await checks._wait_for_exit(cat.pid, 60)
        assert cat.wait() == -signal.SIGKILL
        assert not await checks._wait_for_exit(0, 0)

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as cat:
        on_host(lambda: asyncio.run(story()))


def test_the_service_is_killed(on_host, tmp_path):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={processes.MARK: str(tmp_path)}) as cat:
        os.write(cat.stdin.fileno(), b"x")
        cat.stdout.read(1)
        assert on_host(lambda: processes.kill_marked(str(tmp_path), 60)) == ()
    assert cat.returncode == -signal.SIGKILL


def test_a_process_has_not_ended_while_a_thread_of_it_runs(on_host):
    def story():
        with kernel.Process(child.pid) as process:
            while child.pid in processes.find_marked("lingering"):  # until it is shown as a zombie
                assert not process.wait_for_exit(0.01)
            assert not process.wait_for_exit(0.01)
            process.send_signal(signal.SIGKILL)
            assert process.wait_for_exit(60)

    with subprocess.Popen(
        [sys.executable, "-Sc", LINGERING], stdin=subprocess.PIPE, env={processes.MARK: "lingering"}
    ) as child:
        on_host(story)
    assert child.returncode == -signal.SIGKILL


def test_a_process_that_reuses_the_pid_gets_no_signal():
    own = ["unshare", "--pid", "--fork", "--mount-proc"]
    if subprocess.run([*own, "test", "-w", "/proc/sys/kernel/ns_last_pid"], capture_output=True, check=False).returncode:
        pytest.skip("no pid namespace here")
    words = [*own, *old_kernel.command(sys.executable, "-Sc", REUSE)]
    assert subprocess.check_output(words, cwd=PACKAGE.parent, text=True, timeout=60) == "True True 0\n"


def test_calls_for_which_an_old_c_library_has_no_function(on_host, tmp_path):
    one, other = tmp_path / "one", tmp_path / "other"
    one.touch()
    other.touch()
    inode = one.stat().st_ino
    assert on_host(lambda: lockfiles._exchange_paths(str(one), str(other))) == 0
    assert on_host(lambda: probe.file_identity(str(other))).inode == inode
    assert on_host(lambda: lockfiles._exchange_paths(str(one), str(tmp_path / "missing"))) == errno.ENOENT


def test_an_open_file_that_cannot_be_borrowed_is_not_called_dead(on_host, tmp_path):
    image = tmp_path / "image"
    with image.open("w+b") as file, subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[file.fileno()]) as cat:
        examination = probe.Examination(cat.pid, {"vda": str(image)}, [], {}, True)
        assert on_host(lambda: examination.examine_process(lambda _: None)) == {}
        image.unlink()
        image.write_bytes(bytes(4096))
        assert on_host(lambda: examination.examine_process(lambda _: None))["vda"][0] == probe.Verdict.DOUBTFUL


def test_check_says_if_open_files_cannot_be_borrowed(on_host, request):
    found = Found(Settings(vms=Vms(uri="qemu:///system")), None, None)
    levels = [each.level for each in on_host(lambda: list(vms._check_open_file_access(found)))]
    assert levels == ([] if request.node.callspec.id in ("new", "old-python") else ["warning"])


def test_a_program_that_cannot_be_watched_does_not_go_on(monkeypatch):
    started, real = [], kernel.Process

    def fail(pid):
        started.append(real(pid))
        raise OSError(errno.ENFILE, "no descriptor")

    monkeypatch.setattr(kernel, "Process", fail)
    with pytest.raises(OSError, match="no descriptor"):
        asyncio.run(Programs().run(["sleep", "60"], {}, b""))
    with started[0] as process:
        assert process.wait_for_exit(30)


def test_only_one_module_uses_what_old_hosts_lack():
    found = {str(path.relative_to(PACKAGE)) for path in PACKAGE.rglob("*.py") if ABSENT.search(path.read_text())}
    assert found == {"host/kernel.py"}
