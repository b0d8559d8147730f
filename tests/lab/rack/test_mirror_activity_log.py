"""A mirror of 0.7.0 gets the large activity log under a writing load, on two real kernels. The tests share one pair."""

import contextlib
import re
import shutil
import time

import pytest
from released import trees

from corolistener.effects.mirror import names
from corolistener.effects.mirror.watch import AGAIN_S
from lab.machine import poll
from lab.rack.bare_pair import BarePair
from lab.rack.rack import on_all

RELEASE_WITH_SMALL_LOG = "f03b9557"
FORMER = "/mnt/former/mirror_agent.py"
SMALL = 1237
LARGE = 6433
WRITER = """
import hashlib, itertools, mmap, os, pathlib, random, sys, time
from concurrent.futures import ThreadPoolExecutor
name, size = sys.argv[1], int(sys.argv[2])
disk = os.open(f"/dev/mirror/{name}", os.O_RDWR | os.O_DIRECT)
image = mmap.mmap(-1, size)
os.preadv(disk, [image], 0)

def write(lane):
    block = mmap.mmap(-1, 4096)
    longest = 0
    for count in itertools.count(1):
        offset = 4096 * random.randrange(lane, size // 4096, 4)
        block[:] = os.urandom(16) * 256
        began = time.monotonic()
        assert os.pwrite(disk, block, offset) == 4096
        longest = max(longest, time.monotonic() - began)
        image[offset : offset + 4096] = block
        pathlib.Path("/run/writing").touch()
        if os.path.exists("/run/stop"):
            return count, longest

with ThreadPoolExecutor(4) as pool:
    print("writes, and the longest in seconds:", list(pool.map(write, range(4))), flush=True)
pathlib.Path("/run/acknowledged").write_text(hashlib.sha256(image).hexdigest())
"""


@pytest.fixture(scope="module")
def pair():
    with BarePair() as made:
        release = trees.tree(RELEASE_WITH_SMALL_LOG)
        shutil.copytree(release / "corolistener", made.lab.directory / "former/corolistener")
        shutil.copy(release / "tests/lab/rack/mirror_agent.py", made.lab.directory / "former")
        (made.lab.directory / "writer.py").write_text(WRITER)
        yield made


def create_with_former_release(pair, name, slot):
    on_all(pair.hosts, lambda host: host.start(FORMER))
    (row,) = pair.create([pair.row(name, slot, 16 << 20)])
    assert read_extents(pair, row) == [SMALL, SMALL]
    return row


def read_extents(pair, row):
    shown = (host.sh(f"timeout -s KILL 30 drbdsetup show mirror-{row.name} --show-defaults") for host in pair.hosts)
    return [int(re.search(r"al-extents\s+(\d+)", each)[1]) for each in shown]


def await_extents(pair, row, wanted):
    assert poll(lambda: read_extents(pair, row) == wanted, 60, 1), f"{read_extents(pair, row)}\n{pair.hosts[0].tail()}"


def await_write(host):
    host.sh("rm -f /run/writing")
    assert poll(lambda: host.sh("ls /run/writing 2>/dev/null", False), 60, 0.5), host.sh("cat /run/writer.log")


@contextlib.contextmanager
def writing(pair, row):
    """Write with four threads meanwhile. Afterwards, both volumes must have exactly the acknowledged writes."""
    first = pair.hosts[0]
    first.sh(f"rm -f /run/stop /run/acknowledged; python3 /mnt/writer.py {row.name} {row.size} >/run/writer.log 2>&1 &")
    await_write(first)
    yield
    await_write(first)
    first.sh("touch /run/stop")
    acknowledged = poll(lambda: first.sh("cat /run/acknowledged 2>/dev/null", False), 60, 0.5)
    print(first.sh("cat /run/writer.log"))
    for host in pair.hosts:
        stored = host.sh(f"dd if=/dev/vg0/mirror-{row.name} iflag=direct bs={row.size} count=1 status=none | sha256sum")
        assert stored.split()[0] == acknowledged


def test_a_rolling_upgrade_and_a_downgrade_stop_no_write(pair):
    first, second = pair.hosts
    row = create_with_former_release(pair, "web", 0)
    with writing(pair, row):
        first.start()
        await_extents(pair, row, [LARGE, SMALL])
        await_write(first)
        second.start()
        await_extents(pair, row, [LARGE, LARGE])
        first.start(FORMER)
        assert first.do(row, "connect").peer_good
        assert read_extents(pair, row) == [LARGE, LARGE]
    assert first.sh("dmesg | grep -c 'mirror-web: Handshake successful'").strip() == "1"
    assert "susp(" not in first.sh("dmesg | grep -E 'mirror-web|drbd7400'")

    first.do(row, "demote down attach connect")
    second.do(row, "connect")
    first.until(row, lambda copy: copy.peer_good)
    assert read_extents(pair, row) == [SMALL, LARGE]


def test_the_log_stays_while_a_write_is_stuck_or_the_copies_differ(pair):
    """With the call, DRBD would keep its lock in the first case, and forget the differences at a crash in the second."""
    first, second = pair.hosts
    row = create_with_former_release(pair, "db", 1)
    endpoints = " ".join(f"ipv4:{side.address}:{names.tcp_port(row.slot)}" for side in row.sides)
    first.sh(f"drbdsetup net-options {endpoints} --ko-count=0")  # DRBD then never gives the hanging peer up
    with writing(pair, row):
        second.sh("dmsetup suspend --nolockfs --noflush vg0-mirror--db")
        first.start()
        time.sleep(2.5 * AGAIN_S)
        assert read_extents(pair, row) == [SMALL, SMALL]

        first.do(row, "disconnect permit")
        await_write(first)
        time.sleep(1.5 * AGAIN_S)
        assert read_extents(pair, row) == [SMALL, SMALL]

        second.sh("dmsetup resume --nolockfs --noflush vg0-mirror--db")
        second.until(row, lambda copy: not copy.connected)
        on_all(pair.hosts, lambda host: host.do(row, "connect"))
        await_extents(pair, row, [LARGE, SMALL])
    assert not first.sh("cat /run/agent.log")
