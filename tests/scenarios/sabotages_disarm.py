"""Sabotages of `disarm` and `arm` (safety rule 38)."""

from dataclasses import replace
from typing import Any

from corolistener.core.fencing import agents, kinds
from corolistener.core.ledger import replication
from corolistener.core.model import arming
from corolistener.core.recovery import disarming, relocation
from corolistener.core.vms import reconciler
from corolistener.core.vms.instance import Target
from corolistener.core.vms.watchdog import device
from corolistener.core.vms.watchdog_state import DeviceState

_stand_down, _decide, _proceed, _switch = disarming._stand_down, relocation.decide, agents.proceed, device.switch
_with_notice, _left_alone = arming.with_notice, reconciler._left_alone


def _down_at_once(s, token):
    _stand_down(s, token)
    s.arming.stage = arming.ArmingStage.DOWN


def _ignoring_the_order(function):
    def instead(s, *arguments):
        panic, s.replica.ledger.panic = s.replica.ledger.panic, None
        function(s, *arguments)
        s.replica.ledger.panic = panic

    return instead


def _moves_anyway(s, *rest):
    (_decide if s.planning.alarm is not None else _ignoring_the_order(_decide))(s, *rest)


def _never_stops(s):
    if s.arming.unwatched:
        s.watchdog.device = DeviceState.STOPPED
    else:
        _switch(s)


def _suspends_anyway(s, instance, row, target, given):
    return target is not Target.SUSPEND and _left_alone(s, instance, row, target, given)


def _stays_down(s, now):
    disarming._announce(s, None)


def _keeps_the_timeouts(known, notice):
    return known if notice is None else replace(_with_notice(known, notice), watchdog_ms=known.watchdog_ms, weak="")


DISARM: dict[str, list[tuple[Any, str, Any]]] = {
    "a node stands down before the commit": [(disarming, "_stand_down", _down_at_once)],
    "a timeout proves a disarmed node off": [
        (kinds, "for_disarmed", lambda vms: vms.proofs),
        (arming, "with_notice", _keeps_the_timeouts),
    ],
    "a node announces its timeouts and stays down": [(disarming, "_stand_up", _stays_down)],
    "a node is armed before it has stored that": [(replication, "is_stored", lambda s, index: True)],
    "a restarted daemon forgets the order": [(disarming, "recalled", lambda s: None)],
    "a disarmed node suspends": [(reconciler, "_left_alone", _suspends_anyway)],
    "a disarmed node keeps its watchdog": [(device, "switch", _never_stops)],
    "a disarmed master fences": [(agents, "proceed", _ignoring_the_order(_proceed))],
    "a disarmed master moves VMs": [(relocation, "decide", _moves_anyway)],
}
