"""A healthy day is quiet: a test with the mark `quiet` fails if a daemon logs a warning or an error that it does not expect.

The mark names the expected codes, as in `@pytest.mark.quiet("vm-paused")`. Give such a test a token of at least 3 s, and with
VMs `encrypted_conf`. Otherwise a slow run loses its lease, or lasts until the self-check reports the unencrypted ring.
"""

import contextlib
import json
import syslog
from collections.abc import Iterator
from typing import NamedTuple

from lab.cluster import Cluster, Node, before_down, live
from lab.host import Host

OF_THIS_MACHINE = (
    "watchdog-weak",  # it is a virtual machine
    "no-real-time-priority",  # it is a container
    "storage-slow",  # other tests keep its disk busy
    "storage-full",  # its disk is the shared storage
    "vm-migration-slow",  # other tests keep its processors busy
    "vm-start-slow",
    "absent",  # under load, a daemon starts seconds after its corosync
    "corosync-unreachable",  # or before it; a later loss is corosync-lost
)
"""True reports about the machine that runs the lab. No test can prevent them."""


class Line(NamedTuple):
    """A line of a daemon's log. `text` begins with the code. `loud`: it is a warning or worse."""

    machine: str
    loud: bool
    text: str

    def matches(self, expected: str) -> bool:
        """`expected` is a code, perhaps followed by fields: "vm-failed operation=mark"."""
        code, *fields = expected.split()
        words = [word.removesuffix(":") for word in self.text.split(" ")]  # in the journal, a colon ends the last field
        return words[0] == code and set(fields) <= set(words)


@contextlib.contextmanager
def expecting(*codes: str) -> Iterator[None]:
    """Raise AssertionError after the block if a daemon has logged a warning or an error with another code.

    The whole logs count, of the clusters that end in the block and of those that are up after it.
    """
    lines: list[Line] = []

    def read(cluster: Cluster) -> None:
        for node in cluster.nodes:
            lines.extend(_of_node(node))
        for station in cluster.stations:
            if isinstance(station, Host):
                lines.extend(_of_host(station))

    before_down.append(read)
    try:
        yield
    finally:
        before_down.remove(read)
    for cluster in live:
        read(cluster)
    assert lines, "no daemon's log was found"
    allowed = {*codes, *OF_THIS_MACHINE}
    unexpected = [f"{line.machine}: {line.text}" for line in lines if line.loud and not any(map(line.matches, allowed))]
    assert not unexpected, "\n".join(["unexpected warnings or errors in a test without a fault:", *unexpected])


def _of_node(node: Node) -> Iterator[Line]:
    for line in node.log_lines():
        _, _, rest = line.partition(" ")
        level, _, text = rest.partition(" ")
        yield Line(node.name, level in ("WARNING", "ERROR", "CRITICAL"), text)


def _of_host(host: Host) -> Iterator[Line]:
    """Read the journal of all boots, because a purge deletes the log file. The host must be on."""
    host.run(["journalctl", "--sync"])
    journal = host.run(["journalctl", "--all", "--output=json", "_SYSTEMD_UNIT=corolistener.service"]).stdout
    for entry in map(json.loads, journal.splitlines()):
        yield Line(host.name, int(entry["PRIORITY"]) <= syslog.LOG_WARNING, str(entry["MESSAGE"]))
