"""`check` asks a fence agent for the power only if the agent can tell a question from an order."""

import os

import pytest

from corolistener.cli.checks import fencing
from corolistener.cli.checks.findings import Found
from corolistener.settings.schema import Agent, Settings


@pytest.mark.skipif(os.geteuid() != 0, reason="only root asks the agents")
@pytest.mark.parametrize(("guard", "level"), [("", "note"), ("status=0", "note"), ("grep -q action=off || exit 0", "ok")])
def test_the_question_for_the_power_switches_nothing_off(tmp_path, guard, level):
    script = tmp_path / "plug"
    script.write_text(f'#!/bin/sh\n{guard}\ntouch "$0.off"\n')
    script.chmod(0o755)
    status = {"owed": [], "node": {"id": 1}, "nodes": [{"id": 2, "name": "n2", "member": True}]}
    found = Found(Settings(agents=(Agent((2,), str(script)),)), None, None, None, status)
    assert [each.level for each in fencing.power_query_check(found).look(found)] == [level]
    assert not script.with_suffix(".off").exists()
