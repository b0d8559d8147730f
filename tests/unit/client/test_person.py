"""The person behind a request of root."""

import pwd
from pathlib import Path

import pytest

from corolistener import client
from corolistener.client import person
from corolistener.daemon.control.audit import describe_request
from corolistener.text.event_text import describe_event
from unit.daemon.serving import Told, serving

NOBODY = pwd.getpwuid(65534).pw_name


@pytest.mark.parametrize(
    ("environment", "login", "name"),
    [
        ({}, str(person.UNSET), ""),
        ({}, "0", ""),
        ({"SUDO_USER": "alice"}, "0", "alice"),
        ({"SUDO_USER": "root"}, "65534", NOBODY),
        ({"PKEXEC_UID": "65534"}, "", NOBODY),
        ({"PKEXEC_UID": "9" * 5000}, "54321", "uid 54321"),
    ],
)
def test_the_first_user_who_is_not_root_counts(
    monkeypatch: pytest.MonkeyPatch, environment: dict[str, str], login: str, name: str
) -> None:
    monkeypatch.setattr("os.environ", environment)
    monkeypatch.setattr(person, "_read_login_uid", lambda: login)
    assert person.find_user() == name


def test_the_daemon_gets_the_person_as_one_line_of_text(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SUDO_USER", "al\nice")
    entries = []

    async def handle(request):
        entries.append(describe_request(request))

    with serving(str(tmp_path), Told()) as server, client.connect_admin(str(tmp_path), 60) as daemon:
        server.sessions.handlers["vm-stop"] = handle
        daemon.request("vm-stop", {"vm": "{web}", "force": True, "secret": "x"})
    (fields,) = entries
    assert "secret" not in fields
    event = {"code": "request", "node": 1, "fields": fields}
    assert describe_event(event, {1: "n1"}) == "al?ice at n1 asked to stop {web}, by force"
