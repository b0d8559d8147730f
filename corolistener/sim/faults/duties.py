"""Faults of a living master's duties: a service or database that dies, hooks that mislead, and a lost uplink or ring link."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from random import Random

from corolistener.core.protocol.events import Configured, RequestMade, RingLinksChanged
from corolistener.core.protocol.requests import ServiceRequest
from corolistener.ids import NodeId
from corolistener.settings.words import parse_milliseconds
from corolistener.sim.faults.fault import Fault, Undo
from corolistener.sim.machine.machines import Ailments
from corolistener.sim.world import serving
from corolistener.sim.world.world import World

LONG = (4000, 9000, 20_000, 40_000, 80_000)


def _kill_duty(duty: str, world: World, node: NodeId, words: Sequence[str]) -> None:
    world.machines[node].kill_duty(duty, world.heap.now)


def _kill_duty_repeatedly(duty: str, world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Kill the service or the database at the interval in `words`, whenever it runs on this node."""
    ailments = world.machines[node].ailments

    def kill_and_repeat() -> None:
        if duty in ailments.dying:
            world.machines[node].kill_duty(duty, world.heap.now)
            world.heap.after(parse_milliseconds(words[0], bare="ms"), kill_and_repeat)

    ailments.dying.add(duty)
    kill_and_repeat()
    return partial(ailments.dying.discard, duty)


def _set_ailment(name: str, world: World, node: NodeId, words: Sequence[str]) -> Undo:
    setattr(world.machines[node].ailments, name, True)
    return partial(setattr, world.machines[node].ailments, name, False)


def _install_custom_hook(world: World, node: NodeId, words: Sequence[str]) -> None:
    """Install a custom hook. Its `status` never reports a running service (`mute`), or only some time after the start."""
    ailments = world.machines[node].ailments
    ailments.status_mute = words[0] == "mute"
    ailments.start_ms = 0 if words[0] == "mute" else parse_milliseconds(words[0], bare="ms")
    serving.set_service_config(world, node, replace(world.serving.get(node, world.options.serving), hook=f"/{node}/{words[0]}"))


def _unplug_uplink(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Pull the cable of the cloud IP's device, or of the bridge in `words`. The ring has a network of its own."""
    if words:
        device = words[0]
    elif world.options.cloud is not None:
        device = world.options.cloud.device
    else:
        device = "vmbr0"
    _set_cable_plugged(world, node, device, False)
    return partial(_set_cable_plugged, world, node, device, True)


def _set_cable_plugged(world: World, node: NodeId, device: str, plugged: bool) -> None:
    ailments = world.machines[node].ailments
    ailments.unplugged = ailments.unplugged - {device} if plugged else ailments.unplugged | {device}
    world.post_event(node, ailments.uplinks_event())


def _take_card_from_bridge(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Leave the bridge in `words` without its card, as after a boot that has renamed the card. The other nodes have theirs."""
    bridge = words[0] if words else "vmbr1"
    _set_card_present(world, node, bridge, False)
    for other in world.machines:
        world.machines[other].ailments.wired |= {bridge}
        world.post_event(other, world.machines[other].ailments.uplinks_event())
    return partial(_set_card_present, world, node, bridge, True)


def _set_card_present(world: World, node: NodeId, bridge: str, present: bool) -> None:
    ailments = world.machines[node].ailments
    if present:
        ailments.cardless -= {bridge}
    else:
        ailments.cardless |= {bridge}
    world.post_event(node, ailments.uplinks_event())


def _cut_first_ring_link(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    """Cut the first of two ring links of this node. The ring goes on."""
    others = [each for each in world.machines if each != node]

    def report_link_state(down: bool) -> None:
        for me in world.machines:
            peers = (others if me == node else [node]) * down
            world.post_event(me, RingLinksChanged(tuple((n, 0) for n in peers), tuple((n, f"198.51.100.{n}") for n in peers)))

    report_link_state(True)
    return partial(report_link_state, False)


def _send_service_request(world: World, node: NodeId, paused: bool | None) -> None:
    world.requests += 1
    world.post_event(node, RequestMade(world.requests, ServiceRequest(paused), "operator"))


def _pause_service_watching(world: World, node: NodeId, words: Sequence[str]) -> Undo:
    _send_service_request(world, node, True)
    return partial(_send_service_request, world, node, False)


def clear_faults(world: World, node: NodeId) -> None:
    """Clear all faults that this module defines. A reload makes the node forget their consequences."""
    machine = world.machines[node]
    daemon = world.daemons.get(node)
    ailments, machine.ailments = machine.ailments, Ailments(died=machine.ailments.died)
    ailments.dying.clear()
    if ailments.unplugged or ailments.cardless:
        world.post_event(node, machine.ailments.uplinks_event())
    if daemon is not None and (daemon.pump.core.state.ability.gave_up or daemon.config.serving.hook):
        world.reconfigure_daemon(node)  # `daemon.config` may have a corosync.conf that has been replaced since
        daemon.run_in_daemon(lambda: daemon.pump.post_event(Configured(daemon.config, reloaded=True)))


def _draw_kill_interval(dice: Random, nodes: Sequence[NodeId]) -> tuple[str, ...]:
    return (dice.choice(("100ms", "700ms", "3000ms", "8000ms")),)


DUTY_FAULTS: dict[str, Fault] = {
    "service-dies": Fault(partial(_kill_duty, "service"), 3),
    "database-dies": Fault(partial(_kill_duty, "database"), 2),
    "database-hangs": Fault(partial(_kill_duty, "hung"), 1),
    "service-keeps-dying": Fault(partial(_kill_duty_repeatedly, "service"), 3, LONG, _draw_kill_interval),
    "database-keeps-dying": Fault(partial(_kill_duty_repeatedly, "database"), 1, LONG, _draw_kill_interval),
    "service-cannot-start": Fault(partial(_set_ailment, "start_fails"), 2, LONG),
    "service-status-hangs": Fault(partial(_set_ailment, "status_hangs"), 1, LONG),
    "custom-hook": Fault(_install_custom_hook, 2, (), lambda dice, nodes: (dice.choice(("mute", "0ms", "8000ms", "25000ms")),)),
    "uplink-lost": Fault(_unplug_uplink, 3, (500, 1500, *LONG)),
    "card-missing": Fault(_take_card_from_bridge, 0, LONG),
    "ring-link-down": Fault(_cut_first_ring_link, 1, LONG),
    "watching-paused": Fault(_pause_service_watching, 0, LONG),
    "failures-cleared": Fault(lambda world, node, words: _send_service_request(world, node, None), 0),
}
"""Aimed runs draw the faults that have a weight."""
