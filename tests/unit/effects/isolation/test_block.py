"""The block in a real kernel, between two network namespaces."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.privileged

PRELUDE = """
import ctypes, os, pytest, select, socket, subprocess, time
from corolistener.effects.isolation import block
from corolistener.host.nfs.client import OWN_PORTS, Server

def sh(lines):
    subprocess.run(["sh", "-ec", lines], check=True)

NAS = Server("192.0.2.10", 2049)
listener = socket.create_server(("", NAS.port))
there = f"/proc/{os.getpid()}/fd/{os.open('/proc/self/ns/net', os.O_RDONLY)}"
assert ctypes.CDLL(None).unshare(0x40000000) == 0
on_nas = f"nsenter --net={there}"
sh(f"ip link set lo up; ip link add host up type veth peer name nas netns {there}; ip address add 192.0.2.1/24 dev host")
sh(f"{on_nas} ip address add 192.0.2.10/24 dev nas; {on_nas} ip link set nas up")
sh("echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter")

def connected(port):
    client = socket.create_connection(NAS, 60, ("", port))
    return client, listener.accept()[0]

kernel, served = connected(700)
"""


def play(story):
    assert subprocess.call(["unshare", "--net", sys.executable, "-c", PRELUDE + story], timeout=180) == 0


def test_only_our_own_client_passes_until_the_rule_is_removed():
    play("""
block.add_rule(NAS)
block.add_rule(NAS)
kernel.send(b"old")
ours, theirs = connected(OWN_PORTS[0])
ours.send(b"beat")
assert theirs.recv(9) == b"beat"
assert not select.select([served], [], [], 0.5)[0]
block.remove_rule(NAS)
block.remove_rule(NAS)
assert served.recv(9) == b"old"
""")


def test_no_later_rule_outranks_the_block():
    play("""
block.add_rule(NAS)
sh("ip rule add priority 0 table main; ip rule add from 192.0.2.1 table main; ip rule add table main suppress_prefixlength 0")
kernel.send(b"old")
assert not select.select([served], [], [], 0.5)[0]
block.add_rule(NAS)
block.remove_rule(NAS)
assert served.recv(9) == b"old"
with pytest.raises(OSError, match="priority 0"):
    block.refuse_earlier_rules()
""")


@pytest.mark.parametrize("link", ["up", "down"])
def test_an_earlier_rule_is_noticed(link):
    play(f"""
sh("ip link set host {link}")
for rule in ("table main", "from 192.0.2.1 table main", "sport 700 table 1000", "fwmark 1 goto 32766"):
    sh("ip rule add priority 0 " + rule)
    for attempt in (block.rehearse_on_unused_port, block.add_rule):
        with pytest.raises(OSError, match="no effect"):
            attempt(NAS)
    block.remove_rule(NAS)
    sh("ip rule del priority 0 " + rule)
    block.rehearse_on_unused_port(NAS)
""")


def test_a_route_in_the_local_table_is_noticed():
    play("""
block.add_rule(NAS)
sh("ip route add 192.0.2.10 dev host table local")
kernel.send(b"old")
assert served.recv(9) == b"old"
with pytest.raises(OSError, match="no effect"):
    block.add_rule(NAS)
""")


def test_rules_that_cannot_outrank_the_block_are_accepted():
    play("""
sh("ip -6 rule add priority 0 table main; ip rule add priority 1 table main")
sh("ip rule add priority 32765 table local; ip rule del priority 0")
block.add_rule(Server("192.0.2.11", NAS.port))
block.rehearse_on_unused_port(NAS)
block.add_rule(NAS)
kernel.send(b"old")
assert not select.select([served], [], [], 0.5)[0]
""")
