"""`corolistener xapi call`: the work of all programs of the stack but the query. integrations/xapi/stack reads its output."""

import argparse
import asyncio
import contextlib
import fcntl
import os
import re
import time
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from corolistener.answers.programs import XapiReply
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain
from corolistener.client import ClientError, connect_admin
from corolistener.core.model.xapi import JOINED, Checkpoint, ExitCode, HostStage, Pool, PoolState, XapiCall
from corolistener.effects.state import state_lock
from corolistener.effects.xapi import snapshot, state_file, xhad_conf
from corolistener.effects.xapi.xhad_conf import XapiError
from corolistener.errors import ConfigError, CorolistenerError, EffectError
from corolistener.host import files
from corolistener.host.corosync_conf import Versions
from corolistener.host.rawdevice import RawDevice
from corolistener.integrations.xapi.programs import PROGRAMS
from corolistener.settings.schema import Settings

AWAY_S = 15.0
AGAIN_S = 0.1
"""How long a call waits for a daemon that is starting or restarting, and how often it tries."""
ANSWER_S = 25.0
DEVICE_S = 15.0
START_S = 60
"""What a start may take beyond its join timeout."""


def add_subcommand(verbs: "argparse._SubParsersAction[Parser]") -> None:
    """Add the subcommand call."""
    verb = verbs.add_parser("call", help="do the work of one program; only the installed programs use this")
    verb.add_argument("--run", metavar="DIR", help="the run directory in which the query looks")
    verb.add_argument("program", choices=[name for name in PROGRAMS if name != "ha_query_liveset"], metavar="PROGRAM")
    verb.add_argument("words", nargs="*", metavar="WORD")
    verb.set_defaults(perform=_run_call)


def _run_call(args: argparse.Namespace) -> int:
    code = ExitCode.SUCCESS
    try:
        _Call(session.load_settings(args.config), args.run).dispatch(args.program, *args.words)
    except (CorolistenerError, OSError, ValueError) as error:
        complain(f"{args.program}: {error}")
        other = ExitCode.INVALID_CONFIG if isinstance(error, ConfigError) else ExitCode.SYSTEM_ERROR
        code = error.code if isinstance(error, XapiError) else other
    print("exit", code.value)
    return 0


class _Call:
    """One call. Its methods raise XapiError."""

    def __init__(self, settings: Settings, run: str | None) -> None:
        self.settings = settings
        self.directory = settings.paths.run
        self.queried = run or settings.paths.run
        self.boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()

    def dispatch(self, *words: str) -> None:
        match words:
            case ["ha_set_pool_state", "init"]:
                self.initialize_state_file()
            case ["ha_set_pool_state", "active" | "invalid" as state]:
                self.set_pool_state(PoolState(state))
            case ["ha_set_pool_state", *_]:
                raise XapiError(ExitCode.INVALID_PARAMETER, "expected one of init, active, invalid")
            case ["ha_start_daemon"]:
                self.start_stack()
            case ["ha_stop_daemon"]:
                self.request_if_started(XapiCall.STOP)
            case ["ha_propose_master"]:
                print("print", self.request_of_started_stack(XapiCall.PROPOSE))
            case ["ha_disarm_fencing"]:
                self.request_of_started_stack(XapiCall.DISARM)
            case ["ha_set_excluded" | "ha_clear_excluded" as name]:
                self.set_excluded(name == "ha_set_excluded")
            case ["ha_set_host_weight", kind, weight] if kind and re.fullmatch(r"[0-9]{1,5}", weight) and int(weight) < 65536:
                complain("weights have no effect: the majority goes on, and [disk] prefer decides between two halves")
            case ["ha_set_host_weight", *_]:
                raise XapiError(ExitCode.INVALID_PARAMETER, "expected a class, and a weight from 0 to 65535")
            case _:
                raise XapiError(ExitCode.INVALID_PARAMETER, "expected no argument")

    def read_checkpoint(self) -> Checkpoint:
        return snapshot.load_checkpoint(self.directory, self.boot)

    def read_pool(self) -> Pool:
        """Return the pool of xhad.conf."""
        path = self.settings.xapi.config
        if path is None:
            raise XapiError(ExitCode.UNREADABLE_CONFIG, "xapi mode is off: set [xapi] config, and restart corolistener")
        if self.queried != self.directory:
            raise XapiError(ExitCode.INVALID_CONFIG, "[paths] run has changed: run `corolistener xapi install` again")
        return xhad_conf.load_pool(path, self.settings.cluster.corosync_conf)

    # The daemon

    def start_stack(self) -> None:
        self.require_stopped()
        pool = self.read_pool()
        limit_s = max(pool.boot_join_s, pool.enable_join_s) + START_S
        print("limit", limit_s + START_S, flush=True)
        self.request(XapiCall.START, limit_s)

    def require_stopped(self) -> None:
        if self.read_checkpoint().present:
            raise XapiError(ExitCode.PRESENT, "the stack is started already")

    def request_of_started_stack(self, call: XapiCall) -> str:
        """Make a call that needs a started stack."""
        if not self.read_checkpoint().present:
            raise XapiError(ExitCode.ABSENT, "the stack is not started")
        return self.request(call)

    def request_if_started(self, call: XapiCall) -> None:
        """Make a call that is needless if the stack is not started."""
        found = self.read_checkpoint()
        if found.present or found.bound:
            self.request(call)

    def request(self, call: XapiCall, limit_s: float = ANSWER_S) -> str:
        """Return the output of a call. It is repeated if the daemon restarts."""
        end = time.monotonic() + AWAY_S
        while True:
            try:
                with connect_admin(self.directory, limit_s) as daemon:
                    sent, call, end = call, XapiCall.REJOIN if call is XapiCall.START else call, 0
                    reply: XapiReply = daemon.request("xapi", {"call": sent.value})
                break
            except ClientError as error:
                end = end or time.monotonic() + AWAY_S
                if time.monotonic() > end:
                    return self.stop_without_daemon(call, error.why)
                time.sleep(AGAIN_S)
        if reply["exit"]:
            raise XapiError(ExitCode(reply["exit"]), reply["text"])
        return reply["text"]

    def stop_without_daemon(self, call: XapiCall, why: str) -> str:
        """Disarm or stop a stack whose daemon has ended. That is possible if the daemon has disarmed before its end."""
        if call not in (XapiCall.DISARM, XapiCall.STOP, XapiCall.INVALIDATE):
            raise XapiError(ExitCode.TRANSIENT, why)
        with state_lock.hold_directory_lock(self.settings.paths.state):
            found = self.read_checkpoint()
            if found.stage is HostStage.FENCING or (found.bound and call is not XapiCall.INVALIDATE):
                raise XapiError(ExitCode.WATCHDOG, f"fencing stays armed: {why}")
            stages = {XapiCall.DISARM: HostStage.DISARMED, XapiCall.STOP: HostStage.STOPPED}
            stage = stages.get(call, HostStage.OFFLINE) if found.stage in JOINED else HostStage.OFFLINE
            snapshot.save_checkpoint_and_liveset(self.directory, replace(found, stage=stage, bound=False), None)
        return ""

    # The state file

    @contextlib.contextmanager
    def lock_state_file(self) -> Iterator[None]:
        """Keep the other calls of this host from writing to the state file."""
        Path(self.directory).mkdir(parents=True, exist_ok=True)
        with files.open_descriptor(Path(self.directory, "xapi.lock"), os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    def run_on_state_file(self, pool: Pool, work: Callable[[RawDevice], Coroutine[Any, Any, None]]) -> None:
        with (
            self.lock_state_file(),
            contextlib.closing(state_file.open_device(pool, DEVICE_S, f"{self.directory}/xapi.command")) as device,
        ):
            try:
                asyncio.run(work(device))
            except EffectError as error:
                raise XapiError(ExitCode.NO_STATE_FILE, str(error)) from None

    def initialize_state_file(self) -> None:
        self.require_stopped()
        pool = self.read_pool()
        (cluster, _) = Versions(self.settings.cluster.corosync_conf).load()
        self.run_on_state_file(pool, lambda device: state_file.initialize(device, pool, cluster))

    def set_pool_state(self, state: PoolState) -> None:
        """Write the pool's state into the state file. The daemon is told at once, because xapi stops it next, and that stop
        must not make this host dead."""
        pool = self.read_pool()
        self.run_on_state_file(pool, lambda device: state_file.set_pool_state(device, pool, state))
        if state is PoolState.INVALID:
            self.request_if_started(XapiCall.INVALIDATE)

    def set_excluded(self, excluded: bool) -> None:
        pool = self.read_pool()
        mark = None if self.read_checkpoint().stage in JOINED else excluded  # a host that has joined writes its slot itself
        self.run_on_state_file(pool, lambda device: state_file.set_excluded(device, pool, mark))
        if excluded and self.read_checkpoint().present:
            self.request(XapiCall.EXCLUDE)
        elif excluded:
            with contextlib.suppress(CorolistenerError), connect_admin(self.directory) as daemon:
                daemon.request("xapi", {"call": XapiCall.EXCLUDE.value})  # only for the log
