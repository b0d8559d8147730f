"""After each single event, `status` begins with that event on every node, and an operator who obeys it does no harm."""

import functools
import re
import traceback

import pytest
from searches.sequences import reader
from searches.sequences.events import HOSTS, Event, Intent
from searches.sequences.judge import Judge
from searches.sequences.play import end, forked, settle
from searches.sequences.room import Room, Timers

NOTICED_S = 7
"""No node can know of a daemon that hangs before a lease is over."""
LOOKS_S = (1, 4, NOTICED_S, 10, 16, 26, 36)
GATE = {"pair-isolating: switch-long", "pair-agents: n1 dies", "pair-isolating: n1 dies", "pair-isolating: nas-brief"}


def cases():
    for cluster in HOSTS:
        for event in Intent.of(cluster).possible():
            name = f"{cluster}: {event}"
            yield pytest.param(cluster, event, id=name, marks=() if name in GATE else pytest.mark.long)


@functools.cache
def quiet(cluster):
    room = Room(cluster, Timers.divided(6), Judge)
    settle(room)
    return room


def aside(work, *arguments):
    """Return the result of `work` on a copy of the simulation."""

    def caught():
        try:
            return "", work(*arguments)
        except Exception:  # noqa: BLE001 - the parent reports it
            return traceback.format_exc(), None

    failure, result = forked(caught)
    assert not failure, failure
    return result


def naming(event, host):
    """Return what this host can know. It cannot tell its cable from the switch, nor another's cable from its power."""
    struck = f"n{event.host}"
    match event.what.partition("-")[0]:
        case "switch" | "cable" if event.host in (0, host):
            return f"n{host} is cut off from the network.*\nbring the network back"
        case "cable" | "dies":
            return f"{struck} is (lost|off)"
        case "nas":
            return "shared on n. has FAILED.*reached by no member.*\nrepair the server"
        case "shuts" | "reboots":
            return f"{struck} is (shut down|in maintenance: leaves)"
        case "drained":
            return f"{struck} is drained"
        case "daemon":
            return f"{struck} is held: its daemon does not work.*\nrepair the daemon"


def lasts(room, event):
    return room.busy if event.what.endswith(("brief", "long", "reboots")) else True


def ending(room):
    settle(room)
    return end(room)


def obeyed(room, reading):
    return ending(room) if reader.obey(room, reading) else None


def watch(room, event):
    """Return the readings that must name the event, the ending after each advice, and the ending without an operator."""
    began = room.now
    room.begin(event)
    readings = []
    endings = {}
    for second in LOOKS_S:
        room.advance(began + 1000 * second - room.now)
        if not lasts(room, event):
            break
        for host in [host for host, daemon in room.world.daemons.items() if daemon.responsive]:
            reading = reader.read(room, host)
            if second >= NOTICED_S:
                readings.append(reading)
            if reading.advice and (reading.advice, second > NOTICED_S) not in endings:
                endings[reading.advice, second > NOTICED_S] = aside(obeyed, room, reading)
    return readings, {advice: each for advice, each in endings.items() if each}, ending(room)


@pytest.mark.parametrize(("cluster", "event"), list(cases()))
def test_the_first_problem_names_the_event_and_its_advice_does_no_harm(cluster, event):
    readings, endings, untouched = aside(watch, quiet(cluster), event)
    assert bool(readings) == (event.what != "daemons-die")
    for each in readings:
        assert re.match(rf"\w+: +{naming(event, each.host)}", f"{each.problem}\n{each.advice}"), each
    for advice, each in endings.items():
        assert (each.wrong, each.down) == ((), ()), advice
        assert set(each.rebooted) <= set(untouched.rebooted), advice


def test_the_judge_sees_the_harm_of_a_last_resort():
    def overrule(room):
        room.begin(Event("switch-long"))
        room.advance(16_000)
        return obeyed(room, reader.Reading(1, "", "run `corolistener recover --without n2`"))

    assert aside(overrule, quiet("pair-isolating")).rebooted
