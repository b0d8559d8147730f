"""Compares the tables of meanings with libvirt's own description of its interface."""

from collections import defaultdict
from pathlib import Path
from xml.etree import ElementTree

import libvirt
import pytest

from corolistener.core.model.reports import VmState
from corolistener.effects.vm.meanings import JOBS, STATES, STOPS, is_deliberate_stop, job_name_for_operation, meaning_of_state

API = Path("/usr/share/libvirt/api/libvirt-api.xml")
SINCE = {"VIR_DOMAIN_PAUSED_API_ERROR": 9_002_000}
"""The names that the libvirt of Debian 12 lacks."""


@pytest.fixture(scope="module")
def enums():
    if not API.exists():
        pytest.skip("libvirt-dev is not installed")
    found = defaultdict(set)
    for each in ElementTree.parse(API).iterfind("symbols/enum"):
        if not each.get("name").endswith("_LAST"):
            found[each.get("type").lower()].add(each.get("name"))
    return found


def constants(prefix, table):
    names = {f"VIR_DOMAIN_{prefix}{key}" for key in table}
    return {name for name in names if SINCE.get(name, 0) <= libvirt.getVersion()}


def test_the_states_are_those_of_libvirt(enums):
    assert constants("", STATES) == enums["virdomainstate"]


@pytest.mark.parametrize("state", STATES)
def test_the_reasons_are_those_of_libvirt(enums, state):
    prefix = f"VIR_DOMAIN_{state}"
    names = enums[f"virdomain{state.lower()}reason"]
    assert constants(f"{state}_", STATES[state]) == names
    for name in names:
        assert (
            meaning_of_state(getattr(libvirt, prefix), getattr(libvirt, name)) is STATES[state][name.removeprefix(f"{prefix}_")]
        )


def test_the_stops_and_jobs_are_those_of_libvirt(enums):
    assert constants("EVENT_STOPPED_", STOPS) == enums["virdomaineventstoppeddetailtype"]
    assert constants("JOB_OPERATION_", JOBS) == enums["virdomainjoboperation"]


def test_a_value_of_a_later_libvirt_gets_the_careful_meaning():
    assert meaning_of_state(99, 0).state is VmState.RUNNING
    assert meaning_of_state(libvirt.VIR_DOMAIN_PAUSED, 99).goes_on
    assert meaning_of_state(libvirt.VIR_DOMAIN_SHUTOFF, 99) == STATES["SHUTOFF"]["UNKNOWN"]
    assert is_deliberate_stop(99) is False
    assert job_name_for_operation("CLONE") == "clone"
