"""Records the crash of a VM that stays down as an incident. Only the node on which the VM has crashed does that.

The id is the epoch, the node and a serial number, so that the nodes need not agree on it.
"""

from collections.abc import Callable, Collection

from corolistener.answers.vms import Vm
from corolistener.core.questions import Questions
from corolistener.history.incident_tracker import Write
from corolistener.history.incidents import CRASHED
from corolistener.history.memory import Crash, Memory, Open

STAYS_MS = 10_000
"""A protected VM that runs again within this time was only restarted."""
REPORTED_MS = 2000
"""For this time after a crash, the VM may still count as running, because the node's report goes through the ring."""


class Crashes:
    """Keeps `memory.crashes` up to date. `over` is called with each incident that ends."""

    def __init__(
        self, core: Questions, now: Callable[[], int], write: Write, memory: Memory, over: Callable[[Open], None]
    ) -> None:
        self._core = core
        self._now = now
        self._write = write
        self._memory = memory
        self._over = over

    def on_protected_vm_crashed(self, name: str, at: int) -> None:
        """Note a crash. This runs in a step of the core, and writes nothing."""
        known = self._memory.crashes.get(name)
        if known is None or not known.id:
            self._memory.crashes[name] = Crash(at)

    def is_any_due(self, now: int) -> bool:
        """Return whether a VM has been down for long enough to be recorded."""
        return any(not each.id and now >= each.at + STAYS_MS for each in self._memory.crashes.values())

    def observe_protected_vm(self, vm: Vm, is_waiting: bool) -> None:
        """Record or end the crash of a VM in the ledger. `is_waiting` is True if it should run, and does not."""
        crash = self._memory.crashes.get(vm["name"])
        if crash is None or not crash.protected or self._now() < crash.at + REPORTED_MS:
            return
        if not is_waiting:
            self._end(vm["name"], vm["node"], vm["state"] if vm["on"] else "off")
        elif not crash.id and self._now() >= crash.at + STAYS_MS:
            self._record(vm["name"], crash, next((each["why"] for each in vm["troubles"] if each["why"]), ""))

    def end_forgotten(self, managed: Collection[object]) -> None:
        """End the crashes of protected VMs that the ledger no longer has."""
        for name in [name for name, each in self._memory.crashes.items() if each.protected and name not in managed]:
            self._end(name, "", "forgotten")

    def observe_unprotected_vms(self, crashed: Collection[str], running: Collection[str]) -> None:
        """Take this node's unprotected VMs that have crashed and are still a problem, and its VMs that run."""
        crashes = self._memory.crashes
        for name in crashed:
            if name not in crashes:
                crashes[name] = Crash(self._now(), protected=False)
                self._record(name, crashes[name], "it is not protected, so nothing restarts it")
        for name in [name for name, each in crashes.items() if not each.protected and name not in crashed]:
            self._end(name, self._core.me, "running" if name in running else "off")

    def _record(self, name: str, crash: Crash, why: str) -> None:
        memory = self._memory
        memory.crash_serial += 1
        crash.id = ".".join(map(str, (*memory.epoch, self._core.me, memory.crash_serial)))
        now = self._now()
        self._write(
            "incident-crash",
            now,
            self._core.ring,
            incident=crash.id,
            vm=name,
            node=self._core.me,
            silent_ms=now - crash.at,
            why=why,
        )

    def _end(self, name: str, node: object, state: str) -> None:
        crash = self._memory.crashes.pop(name)
        if crash.id:
            now = self._now()
            self._write(
                "incident-crash-over",
                now,
                self._core.ring,
                incident=crash.id,
                vm=name,
                node=node,
                state=state,
                ms=now - crash.at,
            )
            incident = Open(crash.id, crash.id, crash.at)
            incident.add_failure(CRASHED, [self._core.me], name)
            self._over(incident)
