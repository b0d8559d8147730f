"""Runs the shipped hook as libvirt does, on a host whose /run and /dev are the test's own."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from gate import TESTS
from support import privileged

from corolistener.effects.vm import managed_list

HOOK = TESTS.parent / "vmmgr_hooks/libvirt/qemu"
LABEL = "<seclabel model='dac' relabel='yes'><imagelabel>+64:+65</imagelabel></seclabel>"
BOOT = """
mount -t tmpfs -o size=64k,nr_inodes=64 run /run
mkdir -p /run/libvirt/qemu /run/corolistener
mount -t tmpfs share "$1/a share"
touch "$1/dev/null"
mount --bind /dev/null "$1/dev/null"
mount --rbind "$1/dev" /dev
echo up
exec cat
"""


class Machine:
    """A mount namespace. The cluster manages `web` and `db`. In a definition, @ stands for the share, where scripts run."""

    def __init__(self, root, pid, log):
        self.root = root
        self.share = root / "a share"
        self.pid = pid
        self._log = log
        managed_list.write_managed_list(str(root), ["web", "db"])
        managed_list.write_shared_storages(str(root), [str(self.share)])

    def path(self, path):
        return Path(f"/proc/{self.pid}/root{path}")

    def inside(self, *words):
        return ["nsenter", f"--mount=/proc/{self.pid}/ns/mnt", *map(str, words)]

    def sh(self, script):
        return subprocess.run(
            self.inside("sh", "-ec", f"cd '{self.share}'; {script}"), stdout=subprocess.PIPE, text=True, check=True, timeout=60
        ).stdout

    def hook(self, operation, body="", vm="web", program=HOOK, **changed):
        """Return the hook's exit status and standard error."""
        places = {"MANAGED": self.root / managed_list.NAME, "LIBVIRT": self.root, "PACKAGE": TESTS.parent}
        places |= {"PYTHON": os.path.realpath(sys.executable), **changed}
        environment = {"PATH": os.environ["PATH"]} | {
            f"COROLISTENER_{name}": str(path).replace("@", str(self.share)) for name, path in places.items()
        }
        xml = f"<domain><name>{vm}</name><uuid>1234</uuid>{LABEL}{body}</domain>".replace("@", str(self.share))
        words = self.inside(program, vm, operation)
        done = subprocess.run(words, input=xml, env=environment, capture_output=True, text=True, timeout=60, check=False)
        assert not done.stdout
        return done.returncode, done.stderr

    def logged(self):
        """Return the lines that syslog has got since the last call."""
        lines = []
        while True:
            try:
                lines.append(self._log.recv(1 << 16, socket.MSG_DONTWAIT).decode())
            except BlockingIOError:
                return lines


@pytest.fixture
def machine(tmp_path):
    privileged.require()
    (tmp_path / "dev").mkdir()
    (tmp_path / "a share").mkdir()
    words = ["unshare", "--mount", "--propagation=private", "sh", "-ec", BOOT, "sh", tmp_path]
    with (
        subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log,
    ):
        assert holder.stdout.readline() == b"up\n"
        log.bind(f"/proc/{holder.pid}/root/dev/log")
        yield Machine(tmp_path, holder.pid, log)
