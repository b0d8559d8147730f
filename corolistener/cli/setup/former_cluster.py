"""Keeps `init` from founding a second cluster on a host that a running cluster still lists, as after a reinstallation.

Neither cluster would know the VMs of the other, so both would start them.
"""

import contextlib
import os
import shlex
import socket
from collections.abc import Iterable, Iterator
from functools import partial

from corolistener.effects.disk import survey
from corolistener.effects.disk.formatting import HIDDEN, LIMIT_S, LOOK_S, call_with_timeout
from corolistener.errors import EffectError, RequestRefused
from corolistener.host import share_files
from corolistener.host.local_node import own_addresses
from corolistener.host.rawdevice import RawDevice
from corolistener.host.resolver import parse_ip_address
from corolistener.ids import NodeId
from corolistener.text import render
from corolistener.wire.control.arguments import replace_control_characters


def refuse_if_listed(places: Iterable[str], address: str, first_step: str = "") -> None:
    """Raise RequestRefused if a live heartbeat lists this host. `places` are shared storages and heartbeat disks.

    `address` is this host's ring address. `first_step` is a command that must precede a join.
    """
    for path in _find_heartbeat_disks(places):
        with contextlib.suppress(EffectError), contextlib.closing(RawDevice(path, "read", LIMIT_S)) as device:
            if not _slots_of_this_host(survey.read_slots(device), moved=set()):
                continue
            found, moved = survey.watch_heartbeats(device, LOOK_S)
            if moved and (slots := _slots_of_this_host(found, moved)):
                remedy = _how_to_join(found, moved, slots, address, first_step)
                raise RequestRefused("exists", replace_control_characters(f"{path}: {remedy}"))


def _find_heartbeat_disks(places: Iterable[str]) -> Iterator[str]:
    """Yield what may be a heartbeat disk. A share that does not answer is skipped, because it may return."""
    for place in places:
        if place.startswith("/"):
            with contextlib.suppress(EffectError):
                yield from call_with_timeout(place, partial(_list_heartbeat_files, place))


def _list_heartbeat_files(place: str) -> list[str]:
    if not os.path.isdir(place):
        return [place]
    hidden = os.path.join(place, HIDDEN)
    names = share_files.call_as_owner_if_denied(hidden, partial(os.listdir, hidden))
    return [os.path.join(hidden, name) for name in sorted(names) if name.startswith("heartbeat-")]


def _slots_of_this_host(found: survey.Survey, moved: set[NodeId]) -> list[survey.Slot]:
    """Return the slots that may be this host's. A node that beats is another machine: names and private addresses repeat."""
    if len(found.slots) < 2:
        return []
    still = [slot for slot in found.slots if slot.node not in moved]
    host = socket.gethostname().partition(".")[0]
    own = own_addresses()
    named = [slot for slot in still if slot.name.partition(".")[0] == host or parse_ip_address(slot.name) in own]
    if named:
        return named
    # it does not say whose they are
    return still if any(parse_ip_address(each) in own for each in found.table.addresses) else []


def _how_to_join(found: survey.Survey, moved: set[NodeId], slots: list[survey.Slot], address: str, first_step: str) -> str:
    if member := _live_address(found, moved):
        here = f"`{render.join_command(shlex.quote(member))}`"
    else:
        member = next(slot.name for slot in found.slots if slot.node in moved)
        here = "the `join` command that it prints"
    if first_step:
        here = f"`{first_step}` and {here}"
    node = slots[0].node if len(slots) == 1 else "NODE"
    return (
        f"cluster {found.table.name} runs, and lists this machine as {' or '.join(slot.name for slot in slots)}:"
        f" run `corolistener node add {address}` on {member}, and then {here} here;"
        f" for a new address or a cluster of its own, first run `corolistener node remove {node}` there"
    )


def _live_address(found: survey.Survey, moved: set[NodeId]) -> str:
    """Return the address of a node that beats, or '' if an address in the table may be a dead node's or this host's old one."""
    own = own_addresses()
    others = [each for each in found.table.addresses if parse_ip_address(each) not in own]
    is_listed = len(others) < len(found.table.addresses)
    return others[0] if is_listed and others and len(moved) == len(found.slots) - 1 else ""
