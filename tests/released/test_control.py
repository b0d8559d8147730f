"""Programs and commands of a release work with today's daemon, and today's commands work with the daemon of a release."""

import asyncio
import json
import re
from collections.abc import Iterator
from itertools import filterfalse
from pathlib import Path
from typing import Any

import pytest
from generators.json_page import entries
from released.record_control import Step, files, played, shape, typed
from unit.daemon.serving import Told, serving

from corolistener.cli.common.outputs import OBJECTS
from corolistener.client import ClientError, connect
from corolistener.errors import RequestRefused

RELEASES = sorted(path.parent for path in Path(__file__).parent.glob("*/control.jsonl"))
READING = (
    *("-l", "status", "vm list", "vm show web", "vm show db", "vm show odd", "node list", "plan --lose 3", "config log"),
)
EXPLAINING = ("why master", "why vm web", "why vm odd", "why node 1", "why node 3", "drain 3 --dry-run", "vm list --names")
CHANGING = (
    *("vm start web", "vm stop web", "vm migrate web --to 2", "vm relocate web --to 2", "drain 1"),
    *("maintenance 1 on", "fence 3"),
)
AT_ONCE = ("fence --confirm 3", "panic --reason smoke", "recover", "prepare-restart", "node edit 3 --priority 1")
AT_ONCE += ("vm set web --priority 5", "node add 10.0.0.9", "node add --address 10.0.0.9", "node remove 3")
ALIAS = re.compile(r"(?<!mirrors\[\]\.)\bcopies\b|\bledger\.stable\b")
"""The second names of keys, whose end the changelog announces."""


@pytest.fixture(params=RELEASES, ids=lambda path: path.name)
def steps(request: pytest.FixtureRequest) -> list[Step]:
    return [json.loads(line) for line in (request.param / "control.jsonl").read_text(encoding="utf-8").splitlines()]


def test_the_daemon_and_the_commands_answer_as_the_release_did(steps: list[Step]) -> None:
    gone: dict[str, set[str]] = {}
    for number, (then, now) in enumerate(zip(steps, list(played(steps)), strict=True), 1):
        if "command" in then:
            gone[f"{number}: {then['command']}"] = {*then["keys"], f"exit {then['status']}"} - {
                *now["keys"],
                f"exit {now['status']}",
            }
        elif "verb" in then:
            gone[f"{number}: {then['verb']}"] = set(shape(then["frames"])) - set(shape(now["frames"]))
    assert {step: left for step, keys in gone.items() if (left := set(filterfalse(ALIAS.search, keys)))} == {}


class Recorded(Told):
    """Answers with the recorded frames of a release. `look` selects one of the recorded states of the cluster."""

    def __init__(self, steps: list[Step]) -> None:
        super().__init__()
        self.steps, self.look = [step for step in steps if "verb" in step], 0

    def recorded(self, verb: str, args: Step) -> list[Step]:
        return [step["frames"] for step in self.steps if (step["verb"], step["args"]) == (verb, args)]

    def status(self) -> Step:
        return dict(self.recorded("status", {})[self.look][-1]["ok"])

    async def request(self, verb: str, args: Step, progress: Any, peer: Any) -> Step:
        await asyncio.sleep(0)
        if verb == "vms":
            told = self.recorded("vms", {"most": 0} if args.get("most") == 0 else {})[self.look][-1]["ok"]
            return {**told, "vms": [vm for vm in told["vms"] if vm["name"] in args.get("names", [vm["name"]])]}
        found = [step["frames"] for step in self.steps if step["verb"] == verb]
        *reports, last = next((frames for frames in found if "ok" in frames[-1]), found[0])
        for each in reports:
            progress(each["progress"])
        if "error" in last:
            raise RequestRefused(last["error"]["code"], last["error"]["text"])
        return dict(last["ok"])


@pytest.fixture
def older(steps: list[Step], tmp_path: Path) -> Iterator[Recorded]:
    """Serve the recorded answers in `tmp_path`."""
    files(tmp_path)
    with serving(str(tmp_path / "run"), recorded := Recorded(steps)):
        yield recorded


@pytest.mark.parametrize("look", range(3))
def test_the_commands_read_an_older_daemon(older: Recorded, tmp_path: Path, look: int) -> None:
    older.look = look
    for command in (*READING, *(f"{each} --json" for each in READING), *EXPLAINING):
        status, out, err = typed(tmp_path, command)
        assert (status, bool(out)) in {(0, True), (int("--lose" in command or "--dry-run" in command), True)}, (command, err)


def test_the_client_gives_every_documented_key(older: Recorded, tmp_path: Path) -> None:
    with connect(str(tmp_path / "run")) as daemon:
        older.look = 1
        status, vms = daemon.status(), daemon.request("vms")
    for name, value in (("status", status), ("vm", vms["vms"]), ("node", vms["nodes"])):
        found = {line.split()[0].removeprefix("[].") for line in shape(value)}
        parents = {"", *(path.rpartition(".")[0] for path in found)}
        keys = entries(OBJECTS[name])
        assert {path for path in keys if path.rpartition(".")[0] in parents and keys[path].required} <= found


def test_the_commands_change_through_an_older_daemon(older: Recorded, tmp_path: Path) -> None:
    for command in (*(f"{each} --no-wait" for each in CHANGING), *AT_ONCE):
        status, _, err = typed(tmp_path, command)
        assert status == 0, (command, err)
    for command in CHANGING:  # the recorded cluster never changes, so the wait may time out
        assert typed(tmp_path, f"{command} --timeout 0.01")[0] in (0, 1, 3), command


def test_the_timeout_of_a_session_can_be_read_and_set(older: Recorded, tmp_path: Path) -> None:
    with connect(str(tmp_path / "run"), timeout_s=7) as daemon:
        assert daemon.timeout_s == 7
        daemon.timeout_s = 0.01
        older.request = lambda *_: asyncio.Future()  # type: ignore[method-assign, assignment]
        with pytest.raises(ClientError, match=r"0\.01 s"):
            daemon.request("vms")
