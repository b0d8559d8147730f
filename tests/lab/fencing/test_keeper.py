"""What ends the hold of a real keeper (safety rule 49). A probe plays the daemon, and a pipe is the watchdog."""

import pytest

from lab.conftest import raise_cluster
from lab.probe_bindings import probes

probe = pytest.fixture(probes, name="probe")

A_HOLD = """
import pathlib, tempfile, time
from dataclasses import replace
from corolistener.core.model.hold.records import Permit, Voters
from corolistener.core.model.quorum import Whole
from corolistener.daemon.process.holder import Holder
from corolistener.effects.fencing import watchdog_loan
from corolistener.effects.keeper import files, groups, hold_files, holding, link

HOUR_MS = 3_600_000

def until(condition):
    end = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < end, report()
        time.sleep(0.02)

def report():
    return hold_files.read_report(run)

def beats(for_ms=100):
    end = files.now_ms() + for_ms
    until(lambda: report().heard_upto > end)

def renews():
    beats()
    before = report().until
    beats()
    return report().until > before

def was_fed():
    return select.select([device], [], [], 0)[0] and os.read(device, 9999)

def feeds():
    beats()
    was_fed()
    beats(2 * holding.FEED_MS)
    return was_fed()

def joined(group):
    handle = cpg.Cpg()
    handle.join(group)
    until(lambda: handle.membership(group))
    return handle

def voters(*nodes):
    return Voters((Whole.from_votes(dict.fromkeys(nodes, 1), 0),))

run = tempfile.mkdtemp()
held = pathlib.Path(run, files.HELD)
held.write_text('{"permits":true,"kills":[]}')
device, descriptor = os.pipe()
Holder(run).hold_descriptor(descriptor)
keeper = link.Keeper(run, print)
permit = Permit(voters=voters(1), lease_ms=HOUR_MS, beat_ms=50, granted=True, leased_until=files.now_ms() + HOUR_MS)
keeper.set_permit(permit)
keeper.open()
until(was_fed)
"""


@pytest.fixture(scope="module")
def node(machine_can):
    cluster = raise_cluster(True, False, nodes=1)
    yield cluster.node(1)
    cluster.down()


@pytest.fixture
def play(node, probe):
    daemon = probe(node)
    daemon.run(A_HOLD)
    yield daemon.run
    daemon.run("keeper._child.kill(); Holder(run).stop()")


def test_an_older_daemon_on_this_node_voids_the_permit_for_good(play):
    play("""
held.write_text("{}")
until(lambda: not report().until)
held.unlink()
assert hold_files.read_permit(run) is None
""")


def test_a_service_that_outlives_its_time(play):
    play("""
keeper.set_deadline(files.now_ms() + HOUR_MS)
keeper.set_permit(replace(permit, serves_until=files.now_ms()))
assert not renews()
assert not feeds()
""")


def test_a_keeper_without_a_quorum(play):
    play("""
keeper.set_permit(replace(permit, voters=voters(1, 2, 3), lease_ms=1))
assert not renews()
assert not feeds()
""")


def test_a_feed_that_has_waited_does_not_outlast_the_permit(play):
    play("""
with watchdog_loan.without_loan(run):
    assert not feeds()
    keeper.set_permit(replace(permit, granted=False))
    beats()
beats()
assert not was_fed()
""")


def test_the_end_of_corosync_ends_the_hold_but_not_the_drift(play, node):
    play("until(lambda: report().drift_of(1).unknown)")  # there is no baseline
    node.kill_corosync()
    try:
        play("until(lambda: not report().until); assert report().drift_of(1).unknown")
    finally:
        node.start_corosync(wait=True)
