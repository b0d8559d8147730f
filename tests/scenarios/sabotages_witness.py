"""Sabotages of the VM witness, and of the activation of volumes."""

from typing import Any

from corolistener.core.fencing import vm_witness
from corolistener.core.vms import activation

_ask = vm_witness._ask


def _for_ever(s: Any, node: int, hearing: Any, now: int) -> None:
    hearing.until = now + s.config.vms.witness_hold_ms
    _ask(s, node, hearing, now)


def _own_result(s: Any, hearing: Any) -> set[str]:
    return set(hearing.results[s.me].alive) if s.me in hearing.results else set()


WITNESS: dict[str, list[tuple[Any, str, Any]]] = {
    "VMs that answer hold a fence back for ever": [(vm_witness, "_ask", _for_ever)],
    "only the master's own pings count": [(vm_witness, "_alive", _own_result)],
    "volumes of other nodes do not matter": [(activation, "blockers", lambda s, row: iter(()))],
    "a migration does not wait for the target's volumes": [(activation, "_may_migrate", lambda *_: True)],
    "no volume is ever deactivated": [(activation, "_unused", lambda *_: set())],
}
