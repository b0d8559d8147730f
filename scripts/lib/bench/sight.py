"""The observers of one round: a witness and a probe on some nodes, and a witness on the wire."""

import os
from itertools import count
from pathlib import Path
from types import TracebackType
from typing import Self

from lab import witness
from lab.cluster import Cluster, Node, wait_for

from bench import probe, stamps
from bench.stamps import Fact

PRIORITIES = {str(probe.PROGRAM): 1, str(Path(witness.__file__).resolve()): 2}
"""The probe has the daemon's real-time priority. A witness is above it, so it need not wait until the daemon pauses."""

_serial = count(1)


class Sight:
    """A context manager that observes these nodes and the wire. It observes no other nodes, because every process that wakes up
    competes for the processors that all nodes of a lab share. Without `probed`, the nodes need no corosync."""

    def __init__(self, cluster: Cluster, *nodes: Node, probed: bool = True) -> None:
        self._directory = cluster.directory / f"sight{next(_serial)}"
        self._directory.mkdir()
        self._nodes = nodes
        self._wire = cluster.witness()
        self._witnesses = {node.name: cluster.witness(node) for node in nodes}
        self._probes = {node.name: probe.start(node.init, self._directory / node.name) for node in nodes if probed}

    def __enter__(self) -> Self:
        for name in self._probes:
            wait_for(lambda name=name: stamps.facts(self._directory / name), "the probe is ready")  # type: ignore[misc]
        for node in self._nodes:
            for process in node.processes():
                for program in PRIORITIES.keys() & process.argv:
                    os.sched_setscheduler(process.pid, os.SCHED_RR, os.sched_param(PRIORITIES[program]))
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        for watching in (self._wire, *self._witnesses.values()):
            watching.stop()
        for running in self._probes.values():
            running.kill()
            running.wait()

    def on(self, node: Node) -> list[Fact]:
        """Return the facts observed on a node, in order of time."""
        probed = stamps.facts(self._directory / node.name) if self._probes else []
        seen = [*stamps.facts(self._witnesses[node.name].file), *probed]
        return sorted(seen, key=lambda fact: int(fact["wall"]))

    def wire(self) -> list[Fact]:
        """Return every frame that a node sent."""
        return stamps.facts(self._wire.file)
