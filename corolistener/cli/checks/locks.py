"""Checks of the locks on shared storage: NFS's mount options, and whether a lock of another node is seen here."""

import subprocess
import sys
from collections.abc import Iterator

from corolistener.cli.checks.findings import NOTE, OK, WARNING, Finding
from corolistener.cli.checks.time_limits import local_timeout_s
from corolistener.core.model import findings as codes
from corolistener.core.model.config import UNTIL_BOOT
from corolistener.effects.vm.settings import Kind
from corolistener.effects.vm.storages import LOCAL_LOCKS, lock_lifetimes_ms
from corolistener.host.storage_probe import mount_of
from corolistener.text.failover_time import format_seconds

TOPIC = "locks"
SOFT = frozenset({"soft", "softerr"})
SECOND = "a second QEMU on another node is not refused, so only libvirt's hook keeps a VM from running twice"
ASK = """
import fcntl, os, struct, sys
owner = os.stat(sys.argv[1])
os.setgid(owner.st_gid), os.setuid(owner.st_uid)
question = struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 100, 200, 0)
answer = fcntl.fcntl(os.open(sys.argv[1], os.O_RDONLY), fcntl.F_OFD_GETLK, question)
print("free" if struct.unpack_from("h", answer)[0] == fcntl.F_UNLCK else "locked")
"""
"""Asks as QEMU does before it uses an image, whose locks are on the bytes from 100 and from 200. It takes no lock, and runs as
the image's owner, because the server may squash root."""


def check_nfs_mount(kind: Kind, path: str) -> Iterator[Finding]:
    """Judge the options of a directory on NFS, and report the server's lease."""
    mount = mount_of(path)
    if mount.kind not in ("nfs", "nfs4"):
        return
    if soft := SOFT.intersection(mount.options):
        text = f"with the option {min(soft)}, an outage of the server gives the guests write errors: mount it with hard"
        yield Finding(WARNING, TOPIC, text, path)
    lock_ms = dict(lock_lifetimes_ms(kind, [path], {})).get(path)
    if local := LOCAL_LOCKS.intersection(mount.options):
        text = f"with the option {max(local)}, {SECOND}: mount it with vers=4.1, and without that"
        yield Finding(WARNING, TOPIC, text, path, code=codes.LOCKS)
    elif lock_ms == UNTIL_BOOT:
        text = "NFSv3 keeps the locks of a dead node until it has booted, so its VMs may stay down: mount it with vers=4.1"
        yield Finding(WARNING, TOPIC, text, path)
    elif lock_ms:
        yield Finding(
            OK, TOPIC, f"NFSv4 keeps the locks of a dead node for its lock timeout of {format_seconds(lock_ms)}", path
        )


def probe_image_lock(storage: str, image: str, node: str) -> Finding:
    """Try the lock on the image of a VM that runs on another node."""
    words = [sys.executable, "-I", "-S", "-c", ASK, image]
    done = subprocess.run(words, capture_output=True, text=True, timeout=local_timeout_s(), check=False)
    if done.returncode:
        return Finding(NOTE, TOPIC, f"its lock cannot be tried: {(done.stderr.splitlines() or ['no answer'])[-1]}", image)
    if done.stdout.strip() == "locked":
        return Finding(OK, TOPIC, f"this node sees the lock that {node} holds on {image}", storage)
    text = f"this node does not see the lock that {node} holds on {image}: {SECOND}"
    return Finding(WARNING, TOPIC, text, storage, code=codes.LOCKS)
