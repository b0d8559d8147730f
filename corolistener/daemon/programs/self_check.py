"""Runs `corolistener check` regularly, as a process of its own, and gives its findings to the core.

Running the command itself keeps one set of checks, and no hanging share can hold the loop. One run can meet a migration or a
change of corosync.conf halfway, so a finding needs two runs. The planner ignores findings: a check can be wrong or old, and a
failed start only costs the next attempt.

The self-check probes no ports, and does not run on a node without a lease or with a failed storage. Its findings outlast a
boot.
"""

import asyncio
import os

import msgspec

from corolistener.answers.changes import Checked
from corolistener.core.model import findings
from corolistener.core.model.findings import Findings, NodeFinding
from corolistener.core.protocol.events import SelfChecked
from corolistener.daemon.control.sessions import Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.daemon.process.clock import now
from corolistener.diagnosis.rounds import Rounds
from corolistener.effects.store.last_words import WordsFile, read_words_file
from corolistener.host.programs import Programs, describe_exit, own_command_line
from corolistener.host.ticks import sleep_until_tick
from corolistener.settings.schema import PATH
from corolistener.wire.control.fields import parse_args
from corolistener.wire.control.self_check import CheckReport

TICK_S = 5.0
LIMIT_S = 900
"""Longer than `check` waits on the busiest machine."""
MEMORY = "findings"
"""The file in the state directory. Without it, a restart would hide every finding until two rounds have seen it again."""
CLOSE_S = 1.0


def read_stored_findings(directory: str) -> Findings | None:
    """Return the findings of the daemon before this one, or None if it had none or their file is damaged. Blocks."""
    try:
        return msgspec.convert(read_words_file(directory, MEMORY)[0].get(MEMORY), Findings)
    except msgspec.ValidationError:
        return None


class SelfCheck:
    """Also takes the findings of a `check` that root has typed."""

    def __init__(self, node: Node, sessions: Sessions) -> None:
        self._node = node
        self._path = os.path.abspath(node.settings.path or PATH)
        self._programs = Programs()
        state = node.settings.paths.state
        self._file = WordsFile(state, lambda why: node.log.say("last-words-not-written", why=why), MEMORY)
        self._rounds = Rounds(now(), read_stored_findings(state))
        self._told: Findings | None = None
        sessions.register_verbs(self)

    @verb("checked", polled=True)
    async def _handle_checked(self, request: Request) -> Checked:
        """Take the `findings` of `corolistener check`, if it has read the daemon's file of `settings`."""
        report = parse_args(request.args, CheckReport)
        if self._node.settings.cluster.self_check_s and report.settings == self._path and self._is_calm():
            self._rounds.on_manual_check(report, now())
        return {"changed": self._report_changed_findings()}

    async def run(self) -> None:
        """Run the check whenever it is due, and report its findings, until cancelled."""
        try:
            self._report_changed_findings()
            while True:
                await sleep_until_tick(TICK_S)
                every_ms = self._node.settings.cluster.self_check_s * 1000
                if not every_ms:
                    self._rounds.on_manual_check(CheckReport("", ()), now())
                elif self._rounds.is_due(every_ms, now()) and self._is_calm():
                    await self._run_check_round(every_ms)
                self._report_changed_findings()
        finally:
            self._programs.close()
            self._file.close(CLOSE_S)

    def _is_calm(self) -> bool:
        """Return False during an outage. The diagnosis shows it anyway, and findings about it would outlast it."""
        status = self._node.status()
        if status["mode"] != "running" or not status["lease"]["valid"] or status["verdict"]["state"] == "waits":
            return False
        return all(each["node"] != status["node"]["id"] for each in status["health"]["storages"])

    async def _run_check_round(self, every_ms: int) -> None:
        node = self._node
        began = now()
        agents = self._rounds.must_ask_agents(every_ms * (len(node.core.config_file_states().nodes) - 1), began)
        report = await self._run_check_process(agents)
        if self._is_calm():
            self._rounds.on_round_result(report, agents, began, now())

    async def _run_check_process(self, agents: bool) -> CheckReport:
        words = [*own_command_line(self._node.settings.path), "check", "--for-daemon"]
        if not agents:
            words.append("--no-agents")
        try:
            async with asyncio.timeout(LIMIT_S):
                program, answer = await self._programs.run_with_output(words, b"")
            return msgspec.json.decode(answer, type=CheckReport)
        except TimeoutError:
            why = f"has not ended within {LIMIT_S} s"
        except OSError as error:
            why = f"cannot be started: {error.strerror}"
        except msgspec.DecodeError:
            why = f"has ended with {describe_exit(program.code)}"
        return CheckReport("", (NodeFinding(findings.OTHER, "check", f"`corolistener check` {why}"),), complete=False)

    def _report_changed_findings(self) -> bool:
        """Log and report a change. Return whether the findings differ."""
        found = self._rounds.findings
        if found is None or found == self._told:
            return False
        before = {each.key for each in self._told or ()}
        current = {each.key for each in found}
        for each in found:
            if each.key not in before:
                self._node.log.say("check-found", problem=each.code, why=each.text)
        for code, subject in sorted(before - current):
            self._node.log.say("check-mended", problem=code, subject=subject)
        if found or self._told:
            self._file.write_in_background({MEMORY: msgspec.to_builtins(found)} if found else {})
        self._told = found
        self._node.process_events([SelfChecked(found)])
        return current != before
