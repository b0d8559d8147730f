"""The effect of lane `service`: starts and stops the service (VMmanager) on the master, through replaceable hook scripts.

The contract of a hook (behaviour, "Hooks"): its first argument is the requested action. It gets its parameters as JSON on
stdin, and also in COROLISTENER_* environment variables. The rest of its environment is minimal. Exit status 0 means done, and
75 means try again later. Any other status is a failure, and the last line on stderr gives the reason. host/programs runs and
kills hooks.
"""

import asyncio
import json
import os
import time
from collections.abc import Callable, Mapping
from typing import Protocol

from corolistener.core.model.config import NO_SERVICE
from corolistener.core.protocol.actions import (
    BackgroundAction,
    FollowDatabase,
    KillService,
    RelocateVms,
    StartService,
    StopService,
    TakeDatabase,
    TellPlacements,
)
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.service import processes
from corolistener.effects.service.held import Call
from corolistener.errors import EffectError
from corolistener.host.programs import ENVIRONMENT, describe_exit, explain_start_error
from corolistener.host.programs import Programs as Running

STATUS_S = 10.0
KILL_S = 2.0
"""Timeout for each step of killing the service: killing its processes directly, and running the hook's `kill` command."""
RUNNING = 0
NOT_RUNNING = 3
TRY_LATER = 75
CANNOT_RUN = 127
OUTPUT_MOST = 1000
"""Maximum number of characters of a hook's stderr that are logged. Only the end of longer output is kept."""
UNFIT_S = 600.0
"""How long a failed `follow` is reported as a problem of this node, if no other call follows."""
NO_REPLICA = (
    "this node has `replication: off` or no [database] directory, so the service waits for a node with a replica;"
    " to use old data that is here, run `corolistener node edit NODE --replication on` and `corolistener database setup`"
)

Fact = str | int | tuple[int, ...] | list[dict[str, str | int]] | None
"""A value that is passed to a hook. Lists can be long, so they are passed on stdin and not in the environment."""


class Programs(Protocol):
    """The programs that control the service.

    - `hook` starts and stops the service. The hook receives `unit`, the name of the service's systemd unit.
    - `moved`, if set, runs after the service has moved to this node.
    - `relocate`, if set, chooses new nodes for lost VMs.
    - `placed`, if set, records the nodes of VMs in the service.
    """

    @property
    def hook(self) -> str: ...
    @property
    def unit(self) -> str | None: ...
    @property
    def moved(self) -> str | None: ...
    @property
    def relocate(self) -> str | None: ...
    @property
    def placed(self) -> str | None: ...


class Service:
    """Runs the hooks of the service, one at a time.

    For example, a stop begins only after the hook of a cancelled start has exited. `kill` and `status` do not wait for other
    hooks.

    - `mark`: the path of the run directory. It is set as an environment variable to identify the hooks and their children.
    - `database`: the parameters and the path of the hook that controls the service's PostgreSQL server (`database_hook`). Empty
      if the service has no such server.
    - `facts`: values from the settings that are passed to every hook.
    - `say`: writes a log entry, given the log code and the fields as keyword arguments.
    """

    def __init__(
        self,
        programs: Programs,
        corosync_conf: str,
        mark: str = "",
        database: Mapping[str, str] | None = None,
        facts: Mapping[str, str] | None = None,
        say: Callable[..., None] = lambda code, **fields: None,
    ) -> None:
        self._facts = dict(facts or {})
        self._say = say
        self._failed: dict[str, tuple[float, str]] = {}
        self._programs = programs
        self._corosync_conf = corosync_conf
        self._database = dict(database or {})
        self._mark = {processes.MARK: mark} if mark else {}
        self.database_ended: Callable[[list[str]], None] = lambda lines: None
        """Is called with the stderr of the database hook when it has changed something, even if it was cancelled."""
        self._turn = asyncio.Lock()
        self._running = Running()

    def configure(self, programs: Programs, database: Mapping[str, str], facts: Mapping[str, str] | None = None) -> None:
        """Set the hooks, database settings and hook variables for subsequent actions. Clears the recorded failures."""
        self._programs = programs
        self._database = dict(database)
        self._facts = dict(facts or {})
        self._failed.clear()

    def recent_follow_failures(self) -> tuple[str, ...]:
        """Return the recent failures of the database hook's `follow` command.

        After such a failure, this node's database should not become the primary.
        """
        return tuple(why for at, why in self._failed.values() if time.monotonic() < at + UNFIT_S)

    async def open(self) -> None:
        """Do nothing, because hooks need no preparation."""

    async def close(self) -> None:
        """Close the stderr pipes of hooks that have exited. Their background processes keep running."""
        self._running.close()

    async def perform(self, action: StartService | StopService | KillService | TakeDatabase | BackgroundAction) -> Outcome:
        """Carry out one action of lane `service`. Cancelling terminates the hook. Raises EffectError if the hook cannot run."""
        match action:
            case StartService():
                more: dict[str, Fact] = {"reason": action.reason.value, "ring": str(action.until.ring), "ports": action.ports}
                return await self._run_hook_in_turn("StartService", self._programs.hook, "start", more)
            case StopService():
                stopped = await self._run_hook_in_turn(
                    "StopService", self._programs.hook, "stop", {"reason": action.reason.value}
                )
                return stopped if stopped.result is not Result.DONE else await self._run_database_hook("StopService", "demote")
            case KillService():
                return await self._kill_service_and_database(action.reason.value)
            case FollowDatabase():
                return await self._run_database_hook("FollowDatabase", "follow", primary=action.primary, node=action.name)
            case RelocateVms():
                return await self._run_vm_hook(action, self._programs.relocate, "relocate")
            case TellPlacements():
                return await self._run_vm_hook(action, self._programs.placed, "placed")
            case TakeDatabase(stale=True):
                return Outcome(Result.FAILED, NO_REPLICA)
            case TakeDatabase():
                return await self._take_database(action)

    async def _take_database(self, action: TakeDatabase) -> Outcome:
        known = {"succession": action.succession} if action.succession else {}
        promoted = await self._run_database_hook("TakeDatabase", "promote", replicas=" ".join(action.replicas), **known)
        if promoted.result is not Result.DONE or action.repair or (self._database and self._programs.moved is None):
            return promoted
        if self._programs.moved is None:
            return Outcome(Result.DONE, facts=(("moved", "no moved hook"),))
        more: dict[str, Fact] = {"former": action.former, "ring": str(action.until.ring)}
        return await self._run_hook_in_turn("TakeDatabase", self._programs.moved, "moved", more)

    async def _run_vm_hook(self, action: RelocateVms | TellPlacements, program: str | None, verb: str) -> Outcome:
        if program is None:
            return Outcome(Result.SUPERSEDED)  # the hook has been removed from the settings meanwhile
        facts: dict[str, Fact] = {
            "vms": [
                {"name": row.vm.name, "uuid": row.vm.uuid, "memory_mib": row.vm.memory_kib // 1024, "node": row.node}
                for row in action.vms
            ],
            "nodes": [{"id": node.id, "name": node.name, "address": node.address} for node in action.nodes],
        }
        return await self._run_hook_in_turn(type(action).__name__, program, verb, facts)

    async def _run_database_hook(self, action: str, verb: str, **facts: str) -> Outcome:
        """Run the hook that controls the service's PostgreSQL server. Returns DONE at once if no database is configured."""
        if not self._database:
            return Outcome(Result.DONE)
        hook = self._database["database_hook"]
        outcome = await self._run_hook_in_turn(action, hook, verb, self._database | facts, {})
        if outcome.result is Result.FAILED and verb == "follow":
            self._failed[verb] = time.monotonic(), "database" + outcome.why.removeprefix(hook)
        elif outcome.result is Result.DONE and verb == "promote":
            self._failed.clear()
        elif outcome.result is Result.DONE:
            self._failed.pop(verb, None)
        return outcome

    async def _kill_service_and_database(self, reason: str) -> Outcome:
        """Kill the service and its database at the same time, without waiting for other hooks."""
        outcomes = await asyncio.gather(self._kill_service(reason), self._kill_database())
        return next((each for each in outcomes if each.result is not Result.DONE), outcomes[0])

    def kill_calls(self) -> tuple[Call, ...]:
        """Return the calls of `kill` for the keeper, which has no memory to spare for this class."""
        hooks: list[tuple[str, Mapping[str, Fact]]] = [(self._programs.hook, {"reason": Reason.LEASE_ENDED.value})]
        hooks += [(self._database["database_hook"], self._database)] if self._database else []
        inputs = [(hook, *self.hook_environment_and_stdin("kill", facts)) for hook, facts in hooks]
        return tuple(Call((hook, "kill"), ENVIRONMENT | variables, text) for hook, variables, text in inputs)

    def status_call(self) -> Call:
        """Return the call of the service's `status` for the keeper."""
        variables, text = self.hook_environment_and_stdin("status", {})
        return Call((self._programs.hook, "status"), ENVIRONMENT | variables, text)

    async def _kill_database(self) -> Outcome:
        if not self._database:
            return Outcome(Result.DONE)
        hook = self._database["database_hook"]
        code, last = await self._run_and_log_hook("KillService", hook, "kill", self._database, {})
        return Outcome(Result.DONE) if code == 0 else Outcome(Result.FAILED, _describe_hook_exit(hook, "kill", code, last))

    async def _kill_service(self, reason: str) -> Outcome:
        """Kill the service in three steps.

        First kill the processes that are marked by our environment variable. Then run the hook's `kill`, which handles unmarked
        processes such as a systemd unit. Finally kill any marked processes that have appeared meanwhile.
        """
        hook = self._programs.hook
        await asyncio.to_thread(self._kill_marked)
        try:
            async with asyncio.timeout(KILL_S):
                code, last = await self._run_and_log_hook("KillService", hook, "kill", {"reason": reason}, {})
        except TimeoutError:
            code = TRY_LATER
            last = f"no end within {KILL_S:.0f} s"
        left = await asyncio.to_thread(self._kill_marked)
        if left:
            return Outcome(Result.FAILED, f"still running after SIGKILL: process {', '.join(map(str, left))}")
        if code == 0:
            return Outcome(Result.DONE)
        # Older hooks do not support `kill`. The kill still counts as successful if `status` reports a stopped service.
        if await self._status_reports_running(hook, {}, KILL_S):
            return Outcome(Result.FAILED, _describe_hook_exit(hook, "kill", code, last))
        return Outcome(Result.DONE)

    def _kill_marked(self) -> tuple[int, ...]:
        return processes.kill_marked(self._mark[processes.MARK], KILL_S / 2) if self._mark else ()

    async def is_running_here(self) -> bool:
        """Whether the service runs here, or the local database is a primary. Raises EffectError if a status hook fails."""
        if await self._status_reports_running(self._programs.hook, {}, STATUS_S):
            return True
        return bool(self._database) and await self._status_reports_running(
            self._database["database_hook"], self._database, STATUS_S
        )

    @property
    def unit(self) -> str:
        """The systemd unit of the service, or ''."""
        return "" if self._programs.unit in (None, NO_SERVICE) else self._programs.unit

    @property
    def database(self) -> Mapping[str, str]:
        """The settings for the database hook; empty without a database."""
        return self._database

    @property
    def data(self) -> str:
        """The data directory of the database, or ''."""
        return self._database.get("database_directory", "")

    async def run_health_check(self, database: bool) -> tuple[int, str]:
        """Run the service's `status` or the database's `health`, without a log entry. Returns the exit status and its meaning.

        Raises EffectError if the hook does not answer, and OSError if it cannot run.
        """
        hook, verb = (self._database.get("database_hook", ""), "health") if database else (self._programs.hook, "status")
        environment, stdin = self.hook_environment_and_stdin(verb, self._database if database else {})
        try:
            async with asyncio.timeout(STATUS_S):
                ended = await self._running.run((hook, verb), environment, stdin.encode())
        except TimeoutError:
            raise EffectError(verb, f"{hook} {verb}: no answer for {STATUS_S:.0f} s") from None
        down = not database and ended.code == NOT_RUNNING
        why = (
            (ended.last_stderr_line() or "it does not run")
            if down
            else _describe_hook_exit(hook, verb, ended.code, ended.last_stderr_line())
        )
        return ended.code, why

    async def _status_reports_running(self, hook: str, facts: Mapping[str, Fact], within_s: float) -> bool:
        """Run the hook's `status`. Returns True for exit code 0 and False for 3, as in LSB. Otherwise raises EffectError."""
        try:
            async with asyncio.timeout(within_s):
                code, last = await self._run_and_log_hook("status", hook, "status", facts, self._mark)
        except TimeoutError:
            raise EffectError("status", f"{hook} status: no answer for {within_s:.0f} s") from None
        if code not in (RUNNING, NOT_RUNNING):
            raise EffectError("status", _describe_hook_exit(hook, "status", code, last))
        return code == RUNNING

    async def _run_hook_in_turn(
        self, action: str, program: str, verb: str, more: Mapping[str, Fact], mark: Mapping[str, str] | None = None
    ) -> Outcome:
        """Wait until the other hooks have ended, run this one, and turn its exit status into an outcome."""
        async with self._turn:
            code, last = await self._run_and_log_hook(action, program, verb, more, self._mark if mark is None else mark)
        if code == 0:
            return Outcome(Result.DONE)
        return Outcome(Result.LATER if code == TRY_LATER else Result.FAILED, _describe_hook_exit(program, verb, code, last))

    async def _run_and_log_hook(
        self, action: str, program: str, verb: str, more: Mapping[str, Fact], mark: Mapping[str, str]
    ) -> tuple[int, str]:
        """Run a hook. Returns its exit status (negative for a signal) and its last line of stderr.

        On cancellation, this method terminates the hook and waits for the hook to exit.
        """
        environment, stdin = self.hook_environment_and_stdin(verb, more)
        began = time.monotonic()

        def log_hook_result(status: int, lines: list[str]) -> None:
            ms = round((time.monotonic() - began) * 1000)
            output = "\n".join(lines)[-OUTPUT_MOST:]
            self._say("hook-ran", hook=os.path.basename(program), verb=verb, status=status, ms=ms, output=output)
            if "database_hook" in more and verb != "status":
                self.database_ended(lines)

        try:
            hook = await self._running.run(
                (program, verb),
                environment | dict(mark),
                stdin.encode(),
                lambda ended: log_hook_result(ended.code, ended.stderr_lines()),
            )
        except OSError as error:
            why = f"hook {program} {explain_start_error(error, '[database]' if 'database_hook' in more else '[service]')}"
            log_hook_result(CANNOT_RUN, [why])
            raise EffectError(action, why) from error
        return hook.code, hook.last_stderr_line()

    def hook_environment_and_stdin(self, verb: str, more: Mapping[str, Fact]) -> tuple[dict[str, str], str]:
        """Return the environment variables and the standard input for a hook. `more` has the values specific to this call."""
        facts: dict[str, Fact] = {"action": verb, "corosync_conf": self._corosync_conf, "service_unit": self._programs.unit}
        facts |= {**self._facts, **more}
        variables = {
            f"COROLISTENER_{name.upper()}": _format_for_environment(fact)
            for name, fact in facts.items()
            if not isinstance(fact, list)
        }
        return variables, json.dumps(facts) + "\n"


def _describe_hook_exit(program: str, verb: str, code: int, last: str) -> str:
    return f"{program} {verb}: {describe_exit(code)}" + (f": {last}" if last else "")


def _format_for_environment(fact: Fact) -> str:
    if fact is None:
        return ""
    return " ".join(map(str, fact)) if isinstance(fact, tuple) else str(fact)
