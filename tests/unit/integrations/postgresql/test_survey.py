"""A real standby passes these states too quickly, so a stand-in gives its answers."""

from types import SimpleNamespace

import pytest

from corolistener.core.model.databases import Server
from corolistener.integrations.postgresql import survey


@pytest.mark.parametrize(
    ("received", "waits", "settled"), [(None, "/", False), ("0/9", "/", False), ("0/5", "/", True), (None, survey.IDLE, True)]
)
def test_a_standby_that_still_replays_may_have_more_than_it_reports(received, waits, settled):
    answers = {
        survey.RECOVERY: [(received, "0/5", False, waits, None, True, "", "on")],
        "IDENTIFY_SYSTEM": [("7", 1, "0/5", "postgres")],
    }
    assert survey.query_server(SimpleNamespace(sql=True, execute=answers.get), Server()).settled == settled
