"""Two kernels with LVM, DRBD and the effect for mirrors. They have no systemd and no daemon: the test chooses the steps."""

import pickle
import secrets
import shlex
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from corolistener.core.model.mirrors import CopyState, Mirror, MirrorStage, Side
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorsSeen, MirrorStep
from lab.machine import CHECKOUT, poll
from lab.rack.computer import STORAGE, Computer
from lab.rack.rack import Rack, on_all

MIB = 1 << 20
PORT = 9
BOOT = """
mount -t proc proc /proc || true
mount -t sysfs sysfs /sys || true
mount -t tmpfs none /run
mkdir /run/lock
ip link set lo up
modprobe dm_mod
echo 'activation { udev_sync=0 udev_rules=0 }' >/etc/lvm/lvmlocal.conf
busybox nc -ll -p 7 -e /bin/sh &
while :; do wait; done
"""
DISK_SIZE = 200 << 30
USED_SIZE = 64 * MIB
"""The disk is sparse. This much of it has the data of an earlier user."""


class Host:
    """A computer and its effect."""

    def __init__(self, computer: Computer, me: int) -> None:
        self.computer = computer
        self.me = me

    def sh(self, script: str, check: bool = True) -> str:
        return self.computer.sh(script, check, limit_s=240)

    def start(self, agent: str = "/mnt/mirror_agent.py") -> None:
        """Start the effect, or kill and restart it. The agent prefers a package that lies beside it."""
        self.computer.await_up()
        self.sh(f"""
            [ ! -e /run/agent.pid ] || kill -9 $(cat /run/agent.pid)
            cd {CHECKOUT}
            export PYTHONPATH=$PWD
            .venv/bin/python -u {agent} {self.me} {STORAGE.prefix}.0/24 {PORT} $PWD/vmmgr_hooks/mirror \\
                >>/run/agent.log 2>&1 &
            echo $! >/run/agent.pid
        """)
        assert poll(lambda: self.sh(f"ss -Htlnp sport {PORT} | grep pid=$(cat /run/agent.pid)", False), 120, 1), self.tail()

    def python(self, code: str) -> str:
        return self.sh(f"cd {CHECKOUT}; .venv/bin/python -c {shlex.quote(code)}")

    def boot(self) -> None:
        self.computer.power_off()
        self.computer.power_up()
        self.start()

    def ask(self, actions: list[ChangeMirror]) -> tuple:
        said = self.sh(f"echo {pickle.dumps(actions).hex()} | busybox nc 127.0.0.1 {PORT}")
        assert said, self.tail()
        return pickle.loads(bytes.fromhex(said))

    def seen(self) -> MirrorsSeen:
        return self.ask([])[1]

    def copy(self, row: Mirror) -> CopyState:
        return _copy_in(self.seen(), row)

    def why_not(self, row: Mirror, step: str) -> str:
        return self.ask([ChangeMirror(0, MirrorStep(step), row)])[0][0].why

    def do(self, row: Mirror, steps: str) -> CopyState:
        """Do steps that must succeed. Return the copy as it was posted before the last outcome."""
        return _copy_in(self.do_all([row], steps), row)

    def do_all(self, rows: list[Mirror], steps: str) -> MirrorsSeen:
        for step in steps.split():
            outcomes, seen, _ = self.ask([ChangeMirror(0, MirrorStep(step), row) for row in rows])
            assert not any(each.why for each in outcomes), f"{step}: {outcomes}\n{self.tail()}"
        return seen

    def until(self, row: Mirror, condition: Callable[[CopyState], object]) -> None:
        assert poll(lambda: condition(self.copy(row)), 60, 0.5), f"{self.copy(row)}\n{self.tail()}"

    def tail(self) -> str:
        return self.sh("cat /run/agent.log; dmesg | tail -n 25")


def _copy_in(seen: MirrorsSeen, row: Mirror) -> CopyState:
    return next((each for each in seen.copies if each.id == row.id), CopyState(row.id))


class BarePair(Rack):
    """`hosts` have the volume group vg0."""

    def __init__(self) -> None:
        super().__init__("", 2)

    def _boot(self) -> None:
        boot = self.lab.directory / "boot.sh"
        boot.write_text(boot.read_text().replace("exec /lib/systemd/systemd", BOOT))
        shutil.copy(Path(__file__).with_name("mirror_agent.py"), self.lab.directory)
        for node in self.nodes:
            with (node.directory / "data").open("wb") as file:
                file.write(b"old " * (USED_SIZE // 4))
                file.truncate(DISK_SIZE)
            node.options = [f"ubd1={node.directory}/data", "mem=512M"]
            node.power_up()
        on_all(self.nodes, Computer.await_up)
        self._start_hosts()

    def _start_hosts(self) -> None:
        on_all(self.nodes, lambda node: node.sh("vgcreate vg0 /dev/ubdb; sync"))
        self.hosts = [Host(node, me) for node, me in zip(self.nodes, (7, 3), strict=True)]
        on_all(self.hosts, Host.start)

    def row(self, name: str, slot: int, size: int = 9 * MIB) -> Mirror:
        sides = tuple(Side(each.me, each.computer.address(STORAGE)) for each in self.hosts)
        return Mirror(name, secrets.token_hex(8), slot, size, sides, home=sides[0].node)

    def create(self, rows: list[Mirror]) -> list[Mirror]:
        """Make mirrors whose primary is the first host. Return their new rows."""
        first = self.hosts[0]
        on_all(self.hosts, lambda host: host.do_all(rows, "make attach connect"))
        for row in rows:
            first.until(row, lambda copy: copy.connected)
        ready = [replace(row, stage=MirrorStage.READY) for row in rows]
        first.do_all(ready, "initialise promote")
        return ready
