"""Faults and observations for the stories on the README's cluster."""

import json
import time

from lab.rack.computer import RING

DAEMON = "corolistener"
RECOVER = "/sys/module/nfs/parameters/recover_lost_locks"
RECONNECT = "for each in /sys/kernel/sunrpc/xprt-switches/*/xprt-*-tcp/dstaddr; do echo $(cat $each) >$each; done"


class Before:
    """The state at the beginning of a story."""

    def __init__(self, rack):
        self.rack = rack
        self.holder = rack.wait_for(rack.holder, "the VM runs")
        self.others = [node for node in rack.nodes if node is not self.holder]
        self.starts = rack.witness.counts.starts
        self.boots = {node: node.boots() for node in rack.nodes}
        self.at = time.time()

    def reset(self):
        """Return the nodes that have booted since."""
        return [node for node, boots in self.boots.items() if node.boots() > boots]

    def new_starts(self):
        """Return how often the guest has booted since."""
        return self.rack.witness.counts.starts - self.starts

    def log_lines(self, code, *nodes):
        """Return the lines with a code that these nodes have logged since."""
        journals = (node.sh(f"journalctl -u {DAEMON} --since @{self.at:.3f}") for node in nodes)
        return [line for each in journals for line in each.splitlines() if f"]: {code}" in line]

    def logged(self, code, *nodes):
        """Return how often these nodes have logged a code since."""
        return len(self.log_lines(code, *nodes))

    def await_log(self, code, *nodes):
        self.rack.wait_for(lambda: self.logged(code, *nodes), code, 200, 0.5)

    def await_boot_of_guest(self):
        self.rack.wait_for(self.new_starts, "the guest boots again", every_s=0.1)

    def assert_unharmed(self):
        """Repair the rack. Neither the guest nor a host may have booted."""
        self.rack.repair()
        assert self.new_starts() == 0
        assert self.reset() == []


def diagnosis(node):
    """Return the output of `status --json`."""
    return json.loads(node.sh("corolistener status --json 2>/dev/null"))


def problems(node):
    """Return the codes of the problems that `status` shows."""
    return {each["code"] for each in diagnosis(node)["problems"]}


def cut_all(rack):
    for node in rack.nodes:
        node.cut(RING)


def lose_daemon(node):
    """Let the daemon crash, and fail to start until the next boot or `regain_daemon`. The watchdog keeps its timeout."""
    node.sh(f"""
        mkdir -p /run/systemd/system/{DAEMON}.service.d
        printf '[Service]\\nExecStart=\\nExecStart=false\\n' >/run/systemd/system/{DAEMON}.service.d/fails.conf
        systemctl daemon-reload
        systemctl kill --kill-whom=main --signal=KILL {DAEMON}
    """)


def regain_daemon(node):
    node.sh(f"rm /run/systemd/system/{DAEMON}.service.d/fails.conf; systemctl daemon-reload; systemctl restart {DAEMON}")


def play_late_cable(rack, leaks=False):
    """Cut the VM's host off with a pending write, and let its cable return after the failover.

    It is the worst case: the kernel connects at once, and takes lost locks again. The new guest is paused meanwhile, so that it
    cannot overwrite an old write before the witness sees it. With `leaks`, a route to the NAS bypasses the isolation.
    """
    before = Before(rack)
    lost = before.holder
    lost.cut(RING)
    before.await_boot_of_guest()
    assert "node-isolated" in problems(lost)
    heir = rack.wait_for(lambda: rack.holder(lost), "the VM runs")
    assert before.logged("nfs-locks-ended", heir) == 1

    heir.sh("virsh suspend web")
    lost.sh(f"echo Y >{RECOVER}; ip rule add from {lost.address()} table main")  # a later rule must not outrank the block
    if leaks:
        lost.sh(f"ip route add {rack.storage.server.address()} dev vmbr0 table local")
    lost.heal()
    lost.succeeds(RECONNECT, 15)
    rack.wait_for(before.reset, "the isolated node is reset", every_s=0.1)
    rack.storage.server.sh("sync")
    heir.sh("virsh resume web")
    assert rack.repair() is heir
    assert before.new_starts() == 1
    assert before.reset() == [lost]
    rack.witness.assert_no_step_back()
