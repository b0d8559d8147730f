"""Story commands that start and end the faults of sim/faults/registry, or upgrade and downgrade the daemon."""

from corolistener.core.protocol.events import Departure
from corolistener.ids import Instant, NodeId
from corolistener.sim.faults import registry
from corolistener.sim.faults.fault import Undo
from corolistener.sim.world import vocabulary
from corolistener.sim.world.world import World


class FaultVerbs:
    """The commands of `Teller` (sim/runs/script) that concern faults."""

    @property
    def w(self) -> World:
        raise NotImplementedError

    extra: list[str]

    @property
    def undo(self) -> dict[tuple[str, str], Undo | None]:
        """Return the functions that end the active faults, keyed by fault name and node."""
        found: dict[tuple[str, str], Undo | None] = self.__dict__.setdefault("_undo", {})
        return found

    def do_fault(self, fault: str, name: str, *words: str) -> None:
        """Inject a fault now. The command `fault-ends` clears it."""
        vocabulary.check_words(words, vocabulary.FAULTS.get(fault, "") if fault in registry.ALL_FAULTS else "ANY")
        self.undo[fault, name] = registry.ALL_FAULTS[fault].strike(self.w, NodeId(int(name.removeprefix("n"))), words)
        self.w.changed()

    def do_copy_file(self, name: str, *others: str) -> None:
        """Copy a node's corosync.conf to other nodes, as an administrator would."""
        first, *nodes = [self.w.machines[NodeId(int(each.removeprefix("n")))] for each in (name, *others)]
        for machine in nodes:
            machine.disk.text = first.disk.text

    def do_fault_ends(self, fault: str, name: str) -> None:
        (self.undo.pop((fault, name)) or (lambda: None))()

    def do_install(self, level: str, *names: str) -> None:
        """Install another daemon version on these nodes, and restart the daemons. `level` is its highest protocol level.

        Below `OLDEST_MEMBER`, the daemon is too old to be a member. Like a real one, it does not know that (safety rule 57).
        """
        for node in [NodeId(int(each.removeprefix("n"))) for each in names]:
            self.w.machines[node].protocol = int(level)
            if node in self.w.daemons:
                self.w.daemon_ends(node, Departure.PROCDOWN)
                self.w.start_daemon(node)

    def do_levels(self) -> None:
        """Show the protocol level that each daemon uses, and the nodes that prevent a higher level."""
        for node, daemon in sorted(self.w.daemons.items()):
            status = daemon.pump.core.status(Instant(self.w.heap.now))
            held_back = "".join(f" n{each}" for each in status["held_back_by"])
            self.extra.append(f"n{node}: level {status['level']}" + (f", held back by{held_back}" if held_back else ""))
