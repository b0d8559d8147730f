"""The process that holds the watchdog's descriptor. A pipe shows when its last writer is closed."""

import os
import select
import signal
import socket
import struct
from pathlib import Path

import pytest

from corolistener.daemon.process.holder import Holder
from corolistener.effects.fencing import holder_program, watchdog_loan, watchdog_sysfs

CREDENTIALS = struct.Struct("iII")  # struct ucred: pid, uid, gid


def test_it_keeps_the_descriptor_for_later_processes_until_it_is_told_to_end(tmp_path):
    reading, writing = os.pipe()
    run = str(tmp_path / "run")
    assert Holder(run).fetch_descriptor() is None
    try:
        Holder(run).hold_descriptor(writing)
        Holder(run).hold_descriptor(writing)  # a second holder would outlast `forget`
        os.close(writing)
        for word in (b"1", b"2"):
            copy = Holder(run).fetch_descriptor()
            assert copy is not None
            os.write(copy, word)
            assert (os.read(reading, 1), os.get_inheritable(copy)) == (word, False)
            os.close(copy)
            assert select.select([reading], [], [], 0)[0] == []
    finally:
        Holder(run).stop()
    assert (select.select([reading], [], [], 0)[0], Holder(run).fetch_descriptor(), os.listdir(run)) == (
        [reading],
        None,
        [watchdog_loan.LOCK],
    )
    os.close(reading)


def test_it_outlasts_signals_and_a_shutdown_while_the_device_is_armed(tmp_path, monkeypatch):
    (tmp_path / "state").write_text("active\n")
    monkeypatch.setattr(watchdog_sysfs, "device_directory", lambda device: tmp_path)
    holder = Holder(str(tmp_path))
    with open(os.devnull) as device, socket.socket(socket.AF_UNIX) as line:
        holder.hold_descriptor(device.fileno())
        try:
            line.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
            line.connect(str(tmp_path / holder_program.NAME))
            line.sendall(holder_program.GIVE)
            [(_, _, credentials)] = line.recvmsg(1, socket.CMSG_LEN(CREDENTIALS.size))[1]
            pid, _, _ = CREDENTIALS.unpack(credentials)
            assert Path(f"/proc/{pid}/cmdline").read_text().startswith("@"), "systemd's last kill spares it"
            assert Path(f"/proc/{pid}/comm").read_text().strip() == holder_program.NAME
            assert os.getsid(pid) != os.getsid(0)
            for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGABRT):
                os.kill(pid, number)
                copy = holder.fetch_descriptor()
                assert copy is not None
                os.close(copy)
        finally:
            holder.stop()


def test_a_holder_that_cannot_start_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.executable", "/bin/false")
    monkeypatch.setattr("corolistener.daemon.process.holder.START_S", 60)
    with open(os.devnull) as file, pytest.raises(OSError, match=r"ended"):
        Holder(str(tmp_path)).hold_descriptor(file.fileno())
