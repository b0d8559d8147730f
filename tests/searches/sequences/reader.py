"""An operator who reads only the first problem of `status`, and does all that it says."""

import re
from typing import NamedTuple

from corolistener.answers.members import Info
from corolistener.cli import status
from corolistener.core.status.vms import Selection
from corolistener.diagnosis.problems import fetch_diagnosis
from corolistener.text import unprotected_text
from corolistener.wire.control.layout import build_layout_answer
from corolistener.wire.control.older import fill_missing_keys

from .events import Event
from .room import TRY_MS, Room

READS_ONLY = ("why", "status", "check", "plan", "vm show")
REPAIRS = re.compile(r"bring |repair |start corolistener")


class Reading(NamedTuple):
    """The first two lines of `status` on a host."""

    host: int
    problem: str
    advice: str


def diagnosis_of(daemon):
    """Return `status --json` of a simulated daemon."""
    core = daemon.pump.core
    verbs = {
        "status": lambda: core.status(daemon.now()),
        "vms": lambda: core.list_vms(Selection(most=0)),
        "unprotected-vms": lambda: unprotected_text.NONE,
        "info": lambda: fill_missing_keys(Info, {}),
        "failover": core.failover_survey,
        "layout": lambda: build_layout_answer(core),
    }
    return fetch_diagnosis(lambda verb, _: verbs[verb]())


def read(room: Room, host: int) -> Reading:
    found = diagnosis_of(room.world.daemons[host])
    if not found["problems"]:
        return Reading(host, "", "")
    _verdict, _blank, problem, advice, *_ = status.status_lines(found)
    return Reading(host, problem, advice.strip())


def obey(room: Room, reading: Reading) -> bool:
    """Type the commands first, because a repair takes longer. Return whether there was anything to do."""
    commands = []
    for clause in f"{reading.problem}; {reading.advice}".split("; "):
        if _applies(room, clause):
            commands += re.findall(r"`corolistener (.*?)`", clause)
    orders = [each for each in commands if not each.startswith(READS_ONLY)]
    for order in orders:
        _type(room, reading.host, order)
        room.advance(TRY_MS)
    if repairs := REPAIRS.match(reading.advice):
        _repair(room)
    return bool(orders or repairs)


def _applies(room: Room, clause: str) -> bool:
    """The operator overlooks every condition but these two."""
    if found := re.match(r"only if you are certain that n(\d) is off", clause):
        return not room.is_on(int(found[1]))
    return not clause.startswith("only if you cannot repair it")


def _type(room: Room, host: int, order: str) -> None:
    nodes = tuple(map(int, re.findall(r"\bn(\d)", order)))
    match order.split():
        case ["recover", "--without", _]:
            room.world.vm_world.recover(host, nodes)
        case ["fence", "--confirm", _]:
            room.world.vm_world.confirm(host, *nodes)
        case ["maintenance", node, "off"]:
            room.teller.play([f"order n{host} readmit {node}"])
        case _:
            raise AssertionError(f"the first advice has an unexpected command: {order}")


def _repair(room: Room) -> None:
    room.end_outages()
    for host in sorted(room.intent.off):
        room.begin(Event("boots", host))
    for host in sorted(room.intent.failed):
        room.begin(Event("daemon-returns", host))
