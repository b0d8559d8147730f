"""Prepares this node for a VM that is about to arrive by a migration (safety rule 53)."""

from dataclasses import dataclass
from functools import partial

from corolistener.core.model.vm import Vm
from corolistener.effects.vm.connections import Fault, call_libvirt_with_timeout
from corolistener.effects.vm.drivers import preparing
from corolistener.effects.vm.hypervisor import FACTS, LOOK_S, Hypervisor
from corolistener.effects.vm.inspection import DEFINITION
from corolistener.effects.vm.operations import Call, Keep, ensure_defined
from corolistener.effects.vm.starting import Text, choose_definition
from corolistener.effects.vm.upkeep import Tell
from corolistener.errors import EffectError

SILENT = "the hypervisor does not answer"


@dataclass(frozen=True, slots=True)
class Receiving:
    """`text` returns a stored definition, and `keep` stores one that is replaced."""

    hypervisor: Hypervisor
    text: Text
    keep: Keep
    told: Tell

    async def prepare_for_arrival(self, vm: Vm, transient: bool) -> None:
        """Find the VM's volumes, and define it from the ledger. A transient VM only replaces a leftover. Raises EffectError."""
        host = self.hypervisor.current_host_state()
        if host.lines is None:
            raise EffectError("expect", SILENT)
        call = Call(host.lines, lambda domain, anew: "", host.rules.driver)
        try:
            facts = await call_libvirt_with_timeout(LOOK_S, partial(self._refresh_pools_and_define, call, vm, transient))
        except (Fault, TimeoutError) as error:
            raise EffectError("expect", str(error) or SILENT) from error
        finally:
            call.given_up.set()
        for fact, why in facts.items():
            self.told(FACTS[fact], {"vm": vm.name, "why": why})

    def _refresh_pools_and_define(self, call: Call, vm: Vm, transient: bool) -> dict[str, str]:
        facts: dict[str, str] = {}
        with call.borrow_domain(vm.name, vm.uuid) as (connection, domain):
            found, why = choose_definition(domain, vm, self.text, own=False)
            if why:
                raise EffectError("expect", why)
            written = found.decode() if found or domain is None else domain.XMLDesc(DEFINITION)
            with call.lines.open_fresh_connection() as fresh:
                preparing.refresh_pools(fresh, preparing.pool_volumes_of(written))
            if not transient or domain is not None:
                ensure_defined(call, connection, domain, vm, found, self.keep, facts)
        return facts
