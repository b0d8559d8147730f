"""The failover of a mirrored pair, and the survivor's stall: with a third node, and with qnetd.

The pair with qnetd also fails over without mirrors, and shows the cost at rest.
"""

import shlex
import statistics
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from lab.rack.computer import Computer
from lab.rack.mirror_recipe import FIRST_PORT, MirrorRecipe, ThirdNodeRecipe
from lab.rack.recipe import SHARE
from lab.rack.scribe import BOOTED, Scribe

from bench import storage
from bench.figures import Figure

ROUNDS = 3
STALL_S = 6
MANY = 50
REST_S = 60
CREATE_S = 1500
CREATE = f"""
from corolistener.client import Client
with Client("/run/corolistener/admin") as daemon:
    for number in range({MANY - 2}):
        daemon.request("mirror", dict(action="create", name=f"m{{number}}", id=f"{{number:016x}}", size=4 << 20))
"""
"""The command would take seconds for each mirror just to start."""


class Failover(NamedTuple):
    """Seconds from the power loss to the proof, from there to QEMU's launch, and between two writes of the survivor's VM.

    `lost_writes`: the acknowledged writes that the guests have not found again.
    """

    proof: float
    launch: float
    stall: float
    lost_writes: int


def failover(rack: MirrorRecipe) -> Failover:
    old = rack.repair() if "db" in rack.scribes else rack.settle()
    new = rack.other(old)
    if rack.hosts().get("db") is old:
        old.sh(f"corolistener vm migrate db --to {new.name}")
    rack.wait_for(lambda: new.succeeds(f"corolistener plan --lose {old.name}"), "the plan promises the failover")
    old.sh("sync")
    lost = time.time()
    old.power_off()
    rack.wait_for(lambda: rack.scribes["web"].reports(BOOTED, lost), "the guest boots again")
    rack.writes()
    proven = storage.logged(new, "proven", lost)
    stall = rack.scribes["db"].stall_s(lost) if "db" in rack.scribes else 0
    lost_writes = sum(each.lost(lost) for each in rack.scribes.values())
    old.power_up()
    return Failover(proven - lost, storage.launched(new) - proven, stall, lost_writes)


def with_third_node(rounds: int, progress: Callable[[str], None]) -> Iterator[Figure]:
    """Measure the README's mirrored cluster. The hosts lose their power in turn."""
    taken = []
    with storage.with_package(ThirdNodeRecipe) as rack:
        rack.found()
        for _ in range(rounds):
            taken.append(failover(rack))
            progress(str(taken[-1]))
    yield Figure("the survivor's VM stalls for", "s", tuple(each.stall for each in taken), most=STALL_S)
    yield Figure("acknowledged writes that are lost", "writes", tuple(each.lost_writes for each in taken), most=0)
    yield Figure("power loss → proof", "s", tuple(each.proof for each in taken))
    yield Figure("proof → QEMU's launch", "s", tuple(each.launch for each in taken))


def without_mirrors(rack: MirrorRecipe, rounds: int) -> list[Failover]:
    """The share has no locks, so that the VM starts right after the proof."""
    rack.add_share("vers=3,nolock")
    rack.scribes["web"] = Scribe(rack.lab, FIRST_PORT)
    install = rack.command("virt-install").replace("/dev/mirror/", f"{SHARE}/")
    rack.nodes[0].sh(f"cp /mnt/scribe.img {SHARE}/web; {install} {rack.scribes['web'].option}")
    taken = [failover(rack) for _ in range(rounds)]
    rack.settle().sh("corolistener vm stop web --force")
    for node in rack.nodes:
        node.sh("virsh undefine web", check=False)
    rack.nodes[0].sh("corolistener vm forget web", check=False)
    rack.nodes[0].sh("""corolistener settings set 'vms.shared_storage=["/dev/mirror"]'; corolistener settings restart""")
    return taken


def percent_at_rest(node: Computer) -> float:
    """Return the processor time of the daemon's unit, with the programs that it runs."""
    used = "awk '/^usage_usec/ { print $2 }' /sys/fs/cgroup/system.slice/corolistener.service/cpu.stat"
    before, after = map(int, node.sh(f"sleep 15; {used}; sleep {REST_S}; {used}").split())
    return (after - before) / REST_S / 10_000


def figures(rounds: int, progress: Callable[[str], None]) -> Iterator[Figure]:
    """Let one pair with qnetd fail over from a share without locks, and then from a mirror."""
    with storage.with_package(MirrorRecipe) as rack:
        rack.form()
        plain = without_mirrors(rack, rounds)
        progress(f"without mirrors: {plain}")
        for name, node in zip(("web", "db"), rack.nodes, strict=True):
            rack.add_vm(name, node)
        mirrored = [failover(rack) for _ in range(rounds)]
        progress(f"with mirrors: {mirrored}")
        assert not any(each.lost_writes for each in plain + mirrored)
        yield from _compared(plain, mirrored)
        yield from at_rest(rack)


def at_rest(rack: MirrorRecipe) -> Iterator[Figure]:
    first = rack.nodes[0]
    rack.repair()
    few = percent_at_rest(first)
    first.sh(f". /mnt/facts; $checkout/.venv/bin/python -c {shlex.quote(CREATE)}")
    rack.wait_for(rack.is_whole, f"{MANY} mirrors are whole", CREATE_S, 10)
    many = percent_at_rest(first)
    yield Figure("the daemon at rest, with 2 mirrors", "%", (few,))
    yield Figure(f"more with {MANY} mirrors", "%", (many - few,), median=1)


def _compared(plain: list[Failover], mirrored: list[Failover]) -> Iterator[Figure]:
    """The proof is the same, but its time varies by more than the goal."""
    for title, taken in (("without mirrors", plain), ("with mirrors", mirrored)):
        yield Figure(f"{title}: power loss → proof", "s", tuple(each.proof for each in taken))
        yield Figure(f"{title}: proof → QEMU's launch", "s", tuple(each.launch for each in taken))
    usual = statistics.median(each.launch for each in plain)
    yield Figure("mirrors delay the launch by", "s", tuple(each.launch - usual for each in mirrored), median=2)
    yield Figure("the survivor's VM stalls for", "s", tuple(each.stall for each in mirrored))
