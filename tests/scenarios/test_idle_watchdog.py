"""A node whose watchdog rests begins no work until the watchdog is armed, or the ledger knows that the node has no watchdog."""

from collections.abc import Callable
from typing import Any

import pytest

from corolistener.core.model.rows import Rows, Version
from corolistener.core.protocol.actions import SwitchWatchdog
from corolistener.core.protocol.events import Outcome, Result
from corolistener.ids import NodeId
from corolistener.sim.machine.ledger_disk import Backup
from corolistener.sim.runs.script import Teller
from corolistener.sim.world.vms import VmWorld

N2 = NodeId(2)
WORK = {
    "adoption": (["vm create b on n2"], "vm-placed vm=b"),
    "start": (["order n1 move a n2 cold"], "n2 ResumeVm(a"),
    "arrival": (["order n1 move a n2"], "n2 ResumeVm(a"),
    "service": (["daemon-stop n1"], "n2 StartService"),
}


@pytest.mark.parametrize("result", [Result.DONE, Result.FAILED])
@pytest.mark.parametrize("work", WORK)
def test_work_waits_for_the_watchdog(monkeypatch: pytest.MonkeyPatch, work: str, result: Result) -> None:
    begin, held = VmWorld._begin_action, list[Callable[[], Any]]()

    def slow(self: VmWorld, daemon: Any, action: Any, finish: Any) -> Any:
        if daemon.machine.id != N2 or action != SwitchWatchdog(action.ticket, True):
            return begin(self, daemon, action, finish)
        if result is Result.DONE:
            held.append(lambda: begin(self, daemon, action, finish))
        else:
            held.append(lambda: daemon.run_in_daemon(lambda: finish(Outcome(result, "busy"))))
        return lambda: None

    monkeypatch.setattr(VmWorld, "_begin_action", slow)
    teller, (commands, line) = Teller(), WORK[work]
    teller.play(["nodes 3", "vms", "boot", "settle", "vm create a on n3", "settle"])
    assert line not in "\n".join(teller.play([*commands, "advance 4s"]))
    [answer] = held
    answer()
    assert line in "\n".join(teller.play(["advance 4s"]))
    known = teller.w.daemons[N2].pump.core.state.replica.ledger.known[N2]
    assert known.watchdog_ms == (10_000 if result is Result.DONE else 0)


def test_a_node_that_has_lost_its_ledger_is_not_taken_for_a_new_one() -> None:
    """It is alone and sees no VM, as in `init`. But its watchdog was running, so the other nodes may rely on it."""
    teller = Teller()
    teller.play(["nodes 3", "vms", "boot", "settle", "vm create a on n2", "settle", "daemon-kill n2", "cut n2"])
    teller.play(["fault hypervisor-stopped n2", "advance 3s"])
    teller.w.machines[N2].memory.restore_backup(Backup(Version(), Rows(), {}), "")
    assert "n2 the watchdog bites" in teller.play(["daemon-start n2", "advance 13s"])  # the hold, and then the timeout
