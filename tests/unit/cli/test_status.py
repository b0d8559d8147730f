"""`status` prints the daemon's status as human-readable text, or unmodified as JSON."""

import copy
import json
from typing import Any

import pytest

from corolistener.cli import status
from corolistener.core.configuration.transaction import Stage
from corolistener.core.mastership.election import Ineligible
from corolistener.core.model.lifecycle import Mode, Phase
from corolistener.core.protocol.reasons import Reason
from corolistener.diagnosis.problems import find_problems
from corolistener.text import render
from corolistener.wire.control.older import complete_answer
from unit.daemon.serving import STATUS, Told

from .conftest import Type

SETTLED = """\
No fault, but this node cannot tell whether the VMs would fail over

cluster:      VMmanager; 3 of 3 nodes
cloud IP:     172.31.224.70/32 on vmbr0, held here
service:      running, lock files: service, relocated

node  address        state   VMs
n7    172.31.224.72  online  -    master, this node
n9    172.31.224.74  online  -
n13   172.31.224.80  online  -
"""
INTERNALS = """
version:      0.1.0, protocol level 2, running for 1 d 2 h
node:         n7, id 7, 172.31.224.72
ring:         7.24, epoch 24.0
role:         master
lease:        valid for 4.2 s
watchdog:     not in use: no VM runs here that other nodes may start
config:       version 3 (9f9f9f9f) is in force
ledger:       version 24.1.7, 12 VMs placed

node  name  address        status  role  priority  config
7     n7    172.31.224.72  joined  M     100       3
9     n9    172.31.224.74  joined  S     40        3
13    n13   172.31.224.80  joined  S     10        3
"""


def test_a_settled_master(typed: Type, daemon: Told) -> None:
    assert typed("status") == (0, SETTLED, "")
    assert typed("status", "--verbose") == (0, SETTLED + INTERNALS, "")


def test_json_is_what_the_daemon_says(typed: Type, daemon: Told) -> None:
    assert json.loads(typed("status", "--json").out) == STATUS | {"problems": []}


def changed(**changes: Any) -> dict[str, str]:
    told = copy.deepcopy(STATUS)
    told.update(changes)
    found = find_problems(complete_answer("status", told))
    told["problems"] = found
    return dict([*status.main_facts(told), *status.internal_facts(told)]) | {each["code"]: each["text"] for each in found}


def test_what_is_not_as_it_should_be_is_said() -> None:
    facts = changed(
        quorate=False,
        role="none",
        master=None,
        ring=None,
        lease={"valid": False, "ms_left": 0},
        mode="broken",
        address=None,
        service={"state": "in-doubt"},
        locks={"service": False, "relocated": False},
        file={"version": 2, "sha256": "ab" * 32},
        config={"version": 3, "sha256": "9f" * 32, "rewriting": "offered"},
        bad_messages=4,
    )
    assert facts["cluster"] == "VMmanager; NO quorum, with 3 of 3 nodes"
    assert (facts["role"], facts["ring"], facts["lease"]) == ("no master", "none, epoch 24.0", "none")
    assert "stopped making decisions" in facts["daemon-broken"]
    assert (facts["cloud IP"], facts["service"]) == ("none is configured", "in-doubt, lock files: none")
    assert facts["config"].endswith("this node's file is version 2 (abababab); a new version is offered to the members")
    assert ": 4 since" in facts["undecodable-messages"]


def test_an_older_member_holds_the_protocol_level_back() -> None:
    facts = changed(level=1, held_back_by=[9, 13])
    assert facts["version"] == "0.1.0, protocol level 1, running for 1 d 2 h"
    assert facts["versions-differ"] == "the cluster uses protocol level 1: that is the highest of n9 and n13"


def test_a_daemon_without_a_view_or_of_an_older_version_reports_no_level() -> None:
    assert changed(level=None)["version"] == "0.1.0, running for 1 d 2 h"


def test_a_master_that_waits_says_for_whom() -> None:
    facts = changed(acting=False, phase="waiting-for-former-master", waits_for=[4, 9])
    assert facts["role"] == "master, not acting yet"
    assert facts["doing"] == "waiting until the former master has stopped the service"
    assert facts["duty-waits"] == "the service waits: it may still run on node 4 and n9"
    assert changed(role="slave", master=9)["role"] == "slave, the master is n9"


def test_a_node_that_cannot_be_master_says_why(daemon: Told, typed: Type) -> None:
    daemon.reply = copy.deepcopy(STATUS)
    daemon.reply["nodes"][1].update(eligible=False, why=["config-differs", "replication-off"], config_version=None)
    row = typed("status", "--verbose").out.splitlines()[-2]
    assert "; it has no database replica" in row
    assert row.split()[6] == "-"


def test_what_a_node_cannot_do_and_old_settings_are_told(daemon: Told, typed: Type) -> None:
    daemon.reply = copy.deepcopy(STATUS)
    daemon.reply["unusable"] = "corolistener.toml:3: not TOML"
    daemon.reply["nodes"][1].update(eligible=False, why=["cannot-serve"], unable="lock directory /tmp: Read-only file system")
    lines = typed("status", "--verbose").out.splitlines()
    assert lines[-2].endswith("it cannot perform the master's duties: lock directory /tmp: Read-only file system")
    assert (
        "warning:      the daemon runs with the last good settings: corolistener.toml:3: not TOML [settings-unusable]" in lines
    )
    del daemon.reply["nodes"][1]["unable"]  # a daemon of an older version
    assert typed("status", "--verbose").out.splitlines()[-2].endswith("it cannot perform the master's duties")


def test_every_code_of_the_core_has_words() -> None:
    assert {each.value for each in Ineligible} <= set(render.WHY)
    assert {each.value for each in Mode} == set(render.MODE)
    assert {each.value for each in Phase} == set(render.PHASE)
    assert {each.value for each in Stage} == set(render.REWRITING)
    assert {each.value for each in Reason} == set(render.REASON)


def test_a_code_of_a_newer_daemon_stands_for_itself() -> None:
    assert render.describe(render.WHY, "brand-new") == "brand-new"


@pytest.mark.parametrize(
    ("milliseconds", "text"),
    [
        (0, "0.0 s"),
        (9_999, "9.9 s"),
        (10_000, "10 s"),
        (3_600_000, "1 h 0 min"),
        (59 * 60_000 + 5_000, "59 min 5 s"),
        (93_784_000, "1 d 2 h"),
    ],
)
def test_durations(milliseconds: int, text: str) -> None:
    assert render.duration(milliseconds) == text
