"""The hardware: two kernels whose disks can fail, hang or lose a sector, and the lines to their agents."""

import contextlib
import os
import pickle
import re
import select
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from corolistener.effects.mirror import names
from lab.machine import CHECKOUT, poll
from lab.rack.bare_pair import PORT, BarePair
from lab.rack.computer import STORAGE
from lab.rack.rack import on_all

BLOCK = 4096
SECTOR = 512
OFFSETS = tuple(range(0, 4 << 20, 256 << 10))
"""The blocks that guests use. All are in a volume's first extent."""
START = 2048
SECTORS = 2 << 20
"""The volume group is on the device `disk`, which maps these sectors of the real one."""
CLEAN = f"""
    ! grep ' s[-a-z]*$' /proc/drbd || exit 1
    for name in $(drbdsetup status | grep -o '^[^ ]*'); do drbdsetup down $name; done
    for name in $(dmsetup ls | grep -o '^vg0-[^[:space:]]*'); do dmsetup --noudevsync remove $name; done
    rm -rf {names.RUN} /dev/mirror /dev/vg0 /dev/mapper/vg0-*
"""
UNUSED_OFFSET = 128 << 10
"""A block between two of the guests'."""
CARD = "vec1"
LARGE_FRAMES_LOST = f"""
    tc qdisc add dev {CARD} root handle 1: htb direct_qlen 1000
    tc class add dev {CARD} parent 1: classid 1:1 htb rate 1gbit
    tc qdisc add dev {CARD} parent 1:1 pfifo limit 0
    tc filter add dev {CARD} parent 1: protocol ip prio 1 u32 match u16 0 0xfc00 at 2 flowid 1:0
    tc filter add dev {CARD} parent 1: protocol ip prio 2 u32 match u32 0 0 flowid 1:1
"""
"""Packets of 1024 bytes and more go to a queue without room."""
HOLD = "for each in /dev/mirror/*; do (exec sleep 9999 <$each) >/dev/null 2>&1 & echo $!; done >/run/holders"
CRASH = re.compile(r"^.*(?:BUG:|Oops|Kernel panic|Kernel mode fault).*", re.MULTILINE)


class Line:
    """A connection to a process of an agent. `hear` is called with each of its messages."""

    def __init__(self, computer, hear, *role):
        self._process = computer.connect(PORT)
        self._hear = hear
        self._rest = b""
        self.open = True
        self.send(role)

    def fileno(self):
        return self._process.stdout.fileno()

    def send(self, message):
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.write(pickle.dumps(message).hex().encode() + b"\n")

    def read(self):
        data = os.read(self.fileno(), 1 << 20)
        *lines, self._rest = (self._rest + data).split(b"\n")
        for line in lines:
            self._hear(pickle.loads(bytes.fromhex(line.decode())))
        if not data:
            self.close()

    def close(self):
        if self.open:
            self.open = False
            self._process.kill()
            self._process.communicate()


class Kernel:
    """One host. It boots again as soon as it has lost its power, but nothing runs there before `join`."""

    def __init__(self, computer, me, pool):
        self.computer = computer
        self.me = me
        self.lines = []
        self._pool = pool
        self._fault = ""
        self._bad_offsets = ()
        self._troubles = (False, False)
        self._blank = True
        self._boots = 0
        self._starting = pool.submit(self._start)

    def _start(self):
        self.computer.await_up()
        self.computer.sh(f"""
            dmsetup --noudevsync create disk --table '0 {SECTORS} linear /dev/ubdb {START}'
            dmsetup mknodes
            cd {CHECKOUT}
            PYTHONPATH=$PWD .venv/bin/python /mnt/agent.py {self.me} {STORAGE.prefix}.0/24 {PORT} $PWD/vmmgr_hooks/mirror \\
                >>/run/agent.log 2>&1 &
        """)
        listens = poll(lambda: self.computer.sh(f"ss -Htln sport {PORT}"), 240, 1)
        assert listens, self.computer.sh("cat /run/agent.log")
        self._boots = self.computer.boots()

    def join(self):
        """Wait until the host can be used."""
        booted = self._starting is not None
        if booted:
            self._starting.result()
            self._starting = None
        if self._blank:
            self.computer.sh(f"""
                dd if=/dev/zero of=/dev/mapper/disk bs=1M count=1 oflag=direct
                vgcreate vg0 /dev/mapper/disk
                rm -f {names.STATE}/*.failed-source
                sync
            """)
            self._blank = False
        if booted and (self._fault or self._bad_offsets):
            self.set_disk(self._fault, self._bad_offsets)

    def power_off(self):
        if self._starting is not None:
            return
        self.computer.power_off()
        self._troubles = (False, False)
        for line in self.lines:
            line.close()
        self.computer.power_up()
        self._starting = self._pool.submit(self._start)

    def has_reset_itself(self):
        return self._starting is None and self.computer.boots() > self._boots

    def replace_disk(self):
        """The host must be off."""
        self._blank = True
        self._fault = ""
        self._bad_offsets = ()

    def renew(self):
        """Make the host a new one. A boot takes longer, but always works."""
        for line in self.lines:
            line.close()
        self.replace_disk()
        if self._starting is None:
            self.set_disk("", ())
            self.set_troubles(False, False)
            if not self.computer.succeeds(CLEAN, 30):
                self.power_off()
        self.join()

    def set_disk(self, fault, bad_offsets):
        """`fault` is "fails", "hangs" or ''. A request for a block at one of `bad_offsets` fails too."""
        self._fault = fault
        self._bad_offsets = bad_offsets
        if self._starting is not None:
            return
        table = f"0 {SECTORS} error" if fault == "fails" else "\n".join(_table(bad_offsets))
        switch = "dmsetup --noudevsync --nolockfs --noflush"
        self.computer.sh(f"echo '{table}' | dmsetup load disk; {switch} resume disk")
        if fault == "hangs":
            self.computer.sh(f"{switch} suspend disk")

    def set_troubles(self, lossy, holding):
        """Let the mirrors' link drop large frames, and a program hold the mirrors open. A boot ends both."""
        if self._starting is not None or (lossy, holding) == self._troubles:
            return
        was_lossy, was_holding = self._troubles
        if lossy != was_lossy:
            self.computer.sh(LARGE_FRAMES_LOST if lossy else f"tc qdisc del dev {CARD} root")
        if holding != was_holding:
            self.computer.sh(HOLD if holding else "xargs kill </run/holders || true")
        self._troubles = (lossy, holding)

    def connect(self, hear, *role):
        self.join()
        self.lines = [*(each for each in self.lines if each.open), Line(self.computer, hear, *role)]
        return self.lines[-1]

    def begin(self, command):
        """Start a command that may wait for DRBD."""
        self.computer.sh(f"{command} >/dev/null 2>&1 &")

    def offset_of(self, name):
        """Return where an active mirror's volume begins on `disk`."""
        table = self.computer.sh(f"dmsetup table vg0-mirror--{name}")
        return SECTOR * int(table.splitlines()[0].split()[-1])

    def stored(self, offset):
        """Return the guests' blocks of the volume at this offset, as numbers. This bypasses the kernel."""
        with (self.computer.directory / "data").open("rb", buffering=0) as file:
            blocks = [os.pread(file.fileno(), BLOCK, START * SECTOR + offset + each) for each in OFFSETS]
        return [int.from_bytes(each, "little") for each in blocks]


def _table(bad_offsets):
    done = 0
    for offset in sorted(set(bad_offsets)):
        bad = offset // SECTOR
        yield f"{done} {bad - done} linear /dev/ubdb {START + done}"
        yield f"{bad} {BLOCK // SECTOR} error"
        done = bad + BLOCK // SECTOR
    yield f"{done} {SECTORS - done} linear /dev/ubdb {START + done}"


class KernelPair(BarePair):
    """`kernels` has n1 and n2 by their ids."""

    def __init__(self):
        super().__init__()
        self.kernels = {}
        self._pool = ThreadPoolExecutor()
        self.linked = True

    def _start_hosts(self):
        shutil.copy(Path(__file__).with_name("agent.py"), self.lab.directory)
        self.kernels = {me: Kernel(node, me, self._pool) for me, node in enumerate(self.nodes, 1)}

    def __exit__(self, *error):
        self._pool.shutdown()
        for line in self._lines():
            line.close()
        super().__exit__(*error)

    def renew(self):
        """Make both hosts new ones."""
        self.link(True)
        on_all(self.kernels.values(), Kernel.renew)

    def link(self, linked):
        if linked and not self.linked:
            self.nodes[0].heal()
        elif self.linked and not linked:
            self.nodes[0].cut(STORAGE)
        self.linked = linked

    def crashes(self):
        """Return the lines in which a kernel has reported a bug of its own."""
        return [line for node in self.nodes for line in CRASH.findall(node.console())]

    @contextlib.contextmanager
    def printing_drbd_logs(self):
        """If the block fails, print what DRBD has logged during it."""
        before = [len(node.console()) for node in self.nodes]
        try:
            yield
        except Exception:
            for node, length in zip(self.nodes, before, strict=True):
                print(f"--- {node.name}", *(line for line in node.console()[length:].splitlines() if "drbd" in line), sep="\n")
            raise

    def _lines(self):
        return [line for kernel in self.kernels.values() for line in kernel.lines if line.open]

    def listen(self, limit_s):
        """Deliver the messages that have come, or the first that come within the limit."""
        for line in select.select(self._lines(), [], [], max(0, limit_s))[0]:
            line.read()
