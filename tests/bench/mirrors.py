"""A pair with qnetd, first without mirrors and then with them: the failover, the survivor's stall, and the cost at rest."""

import shlex
import statistics
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from lab.rack.computer import Computer
from lab.rack.mirror_recipe import FIRST_PORT, MirrorRecipe
from lab.rack.recipe import SHARE
from lab.rack.scribe import BOOTED, Scribe

from bench import storage
from bench.figures import Figure

ROUNDS = 3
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
    """Seconds from the power loss to the proof, from there to QEMU's launch, and between two writes of the survivor's VM."""

    proof: float
    launch: float
    stall: float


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
    assert not any(each.lost(lost) for each in rack.scribes.values())
    old.power_up()
    return Failover(proven - lost, storage.launched(new) - proven, stall)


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
    """docs/performance.md has the method."""
    with MirrorRecipe() as rack:
        rack.form()
        plain = without_mirrors(rack, rounds)
        progress(f"without mirrors: {plain}")
        for name, node in zip(("web", "db"), rack.nodes, strict=True):
            rack.add_vm(name, node)
        mirrored = [failover(rack) for _ in range(rounds)]
        progress(f"with mirrors: {mirrored}")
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
