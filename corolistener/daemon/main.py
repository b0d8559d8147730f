"""`corolistener run`: starts the daemon, handles its signals and shuts it down."""

import asyncio
import contextlib
import gc
import os
import signal
import sys
import traceback
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from corolistener.core.model.config import Cluster
from corolistener.core.protocol.events import LeaveAsked
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.daemon import let_go, start
from corolistener.daemon.control.server import ControlServer
from corolistener.daemon.control.sessions import Sessions
from corolistener.daemon.node import conf_edits, keeper_renewal, kept_uri, stale_config
from corolistener.daemon.node.history import History
from corolistener.daemon.node.node import Node
from corolistener.daemon.process import arenas
from corolistener.daemon.process.clock import boot_id, now
from corolistener.daemon.process.log import Log
from corolistener.daemon.process.restart_job import (
    is_host_rebooting,
    is_host_shutting_down,
    is_unit_restarting,
    query_stop_jobs,
)
from corolistener.daemon.process.sdnotify import WATCHDOG, Notifier, take_stored_descriptors
from corolistener.daemon.programs.notifications import Notifications
from corolistener.daemon.programs.self_check import SelfCheck
from corolistener.daemon.programs.services import Services
from corolistener.daemon.programs.unprotected import UnprotectedVms
from corolistener.daemon.requests import cman
from corolistener.daemon.requests.drill import Drills
from corolistener.daemon.requests.history import Past
from corolistener.daemon.requests.mirrors import MirrorRequests
from corolistener.daemon.requests.operators import Operators
from corolistener.daemon.requests.restart import restart_if_harmless
from corolistener.daemon.requests.settings import SettingsRequests
from corolistener.daemon.requests.shutdown import Shutdown
from corolistener.daemon.requests.statistics import Measurements
from corolistener.effects.fencing.watchdog import Device
from corolistener.effects.fencing.watchdog_device import DeviceFile
from corolistener.effects.keys.keys import AUTHKEY
from corolistener.effects.keys.rotation import Keyring
from corolistener.effects.peer import join_tokens
from corolistener.effects.peer.links import RecentLinks, RingLinks, Survey
from corolistener.effects.peer.pull_server import PullServer
from corolistener.effects.state import directories, state_lock
from corolistener.effects.store import sharing
from corolistener.errors import ConfigError, CorolistenerError
from corolistener.host import realtime, sleep
from corolistener.host.corosync_conf import Versions
from corolistener.host.systemd import LONGEST_STOP_S, stop_timeout_s
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId
from corolistener.settings import last_good
from corolistener.settings import schema as settings_module
from corolistener.settings.schema import Settings

SWITCH_S = 0.0005
"""Python's thread switch interval in seconds: how long another thread can keep the GIL while the event loop waits. The default
of 5 ms is longer than a whole takeover."""
REMIND_S = 60.0
LISTEN_AGAIN_S = 5.0


def run(path: str | None = None, watchdog: Device | None = None) -> int:
    """Run the daemon until it exits, and return the exit status. `watchdog` overrides the configured watchdog device.

    If the settings or corosync.conf cannot be used, the function releases what the previous daemon process held (cloud IP,
    locks, service), and raises ConfigError.
    """
    early: list[bool] = []
    with contextlib.suppress(ValueError):  # only the main thread can set signal handlers
        for number in (signal.SIGHUP, signal.SIGUSR1):
            # Ignore these signals until the event loop handles them, so that logrotate cannot kill a starting daemon.
            signal.signal(number, lambda *_: None)
        # Defer SIGTERM, because the node may have to release the cloud IP, locks and service before the daemon exits.
        signal.signal(signal.SIGTERM, lambda *_: early.append(True))
    arenas.limit_to_one_arena()
    kept = take_stored_descriptors((WATCHDOG,))
    try:
        settings, wrong = last_good.load(path)
        here = start.wait_for_prerequisites(settings, lambda: bool(early))
    except ConfigError:
        let_go.release_recorded_duties(last_good.run_directory(path))
        raise
    if here is None:
        return 0
    me, cluster, corrected = here
    sleep.forbid()
    owned = contextlib.ExitStack()
    owned.enter_context(state_lock.hold_directory_lock(settings.paths.state))
    log = Log(settings.log)
    history = History(settings, me, log)
    try:
        if corrected is not None:
            log.say("state-directory-mended", path=settings.paths.state, why=corrected)
        for planted, why in directories.find_planted_files(settings.paths.state, settings.locks.directory):
            log.say("planted", path=planted, why=why)
        device = (
            watchdog if watchdog is not None else DeviceFile(settings.fencing.watchdog_device, settings.fencing.watchdog_module)
        )
        settings = kept_uri.with_fallback_uri(settings, me, log)
        return asyncio.run(_run_daemon(path, settings, me, cluster, log, history, device, kept, wrong, early))
    except ConfigError as error:
        log.say("ended", why=error)
        # Release the cloud IP, locks and service, because systemd does not restart the daemon after a ConfigError.
        let_go.release_recorded_duties(settings.paths.run)
        raise
    except CorolistenerError as error:
        log.say("ended", why=error)
        raise
    finally:
        history.close()
        log.close()
        owned.close()


def _log_start(settings: Settings, me: NodeId, cluster: Cluster, log: Log) -> None:
    log.nodes = lambda: cluster.nodes
    log.say("started", node=me, pid=os.getpid(), config_version=cluster.id.version)
    for warning in settings.warnings:
        log.say("settings-warning", why=warning)


async def _run_daemon(
    path: str | None,
    settings: Settings,
    me: NodeId,
    cluster: Cluster,
    log: Log,
    history: History,
    device: Device,
    kept: Mapping[str, int],
    wrong: ConfigError | None,
    early: Sequence[bool],
) -> int:
    """Run the daemon on the event loop. If the settings file is unusable, `wrong` is the error, and `settings` are the last
    valid settings."""
    notifier = Notifier()
    _log_start(settings, me, cluster, log)
    node = Node(settings, me, cluster, log, notifier, device, kept)
    pull = _create_pull_server(settings, node)
    operators = Operators(node, pull)
    operators.unmanaged = node.vms.unmanaged_vms
    operators.edit = node.vms.edit_unmanaged_policy
    operators.guarded = node.vms.guarded
    control = ControlServer(settings.paths.run, settings.control.group or "", lambda code, fields: log.say(code, **fields))
    served = _register_verbs(operators, control.sessions, history)
    shutdown = cman.register_verbs(operators, control.sessions)
    await control.start()
    node.unusable = str(wrong or "")
    await node.open()
    connecting = asyncio.create_task(node.membership.keep_connected())
    listening = [asyncio.create_task(_start_pull_server(pull, settings, node))] if pull is not None else []
    endless = {**_background_coroutines(node, operators, history, shutdown), **served()}
    tasks = [connecting, *listening, *(_start_background_task(node, name, work) for name, work in endless.items())]
    (shell := _Shell(path, node, operators, shutdown)).install_signal_handlers(early)
    _enter_real_time_mode(log)
    history.start()
    history.resets.start(node.vms.watchdog.rounds)
    # Save the settings after the connection task has started: the watchdog is already armed, so a slow disk must not delay
    # getting the lease.
    if wrong is None:
        await asyncio.to_thread(_save_last_good_settings, settings, path, log)
    _remove_failure_file(settings)
    notifier.send_ready()
    connecting.add_done_callback(lambda task: node.left.set())
    asyncio.get_running_loop().set_exception_handler(partial(_on_loop_exception, node))
    try:
        await shutdown.wait_until_finished()
    finally:
        notifier.send_stopping()
        outcomes = await _cancel_and_await_tasks(tasks)
        for close in filter(None, (control.close, pull.close if pull else None, node.close)):
            await _await_close_or_log(close(), log)
    for outcome in outcomes:
        if isinstance(outcome, Exception):
            raise outcome
    if not shell.kept and node.core.holds_nothing:
        node.claim.remove_file()
    node.claim.close()
    _remove_failure_file(settings)  # of a second daemon that was started by hand
    log.say("stopped", kept=shell.kept)
    return 0


def _remove_failure_file(settings: Settings) -> None:
    """Remove the error that cli/run has left."""
    with contextlib.suppress(OSError):
        os.unlink(f"{settings.paths.run}/failure")


def _register_verbs(
    operators: Operators, sessions: Sessions, history: History
) -> Callable[[], dict[str, Coroutine[Any, Any, None]]]:
    """Register the verbs. The returned function makes the background coroutines that belong to them."""
    node = operators.node
    operators.last_reset = lambda: history.resets.last
    sessions.register_verbs(operators)
    sessions.register_verbs(SettingsRequests(operators))
    sessions.register_verbs(Measurements(node, history.waiting, now))
    unprotected = UnprotectedVms(node, sessions)
    unprotected.on_own_list = history.on_unprotected_vms
    Past(node, sessions, lambda: unprotected.lists.turn)
    services = Services(node, sessions)
    notifications = Notifications(node, sessions, history.findings)
    self_check = SelfCheck(node, sessions)
    drills = Drills(operators)
    sessions.register_verbs(drills)
    sessions.register_verbs(MirrorRequests(operators))
    return lambda: {
        **services.background_coroutines(),
        "notifications": notifications.run(),
        "self-check": self_check.run(),
        "drills": drills.run(),
        "unprotected-vms": unprotected.run(),
    }


def _background_coroutines(
    node: Node, operators: Operators, history: History, shutdown: Shutdown
) -> dict[str, Coroutine[Any, Any, None]]:
    """Return the daemon's permanent background coroutines, by name."""
    ring_links = RingLinks(node.config.me, lambda: (node.core.ring, node.core.config_file_states().own.id), node.post_event)
    return {
        "chronicling": history.record_core_steps(node.pump, operators.status),
        "feeding": _feed_systemd_watchdog(node.notifier, node),
        "tracking": shutdown.tracker.run(),
        "catching-up": stale_config.keep_fetching_newer_config(node),
        "surveying": _survey_ring_links(node),
        "watching": conf_edits.watch_corosync_conf(node),
        "reminding": _remind_of_unusable_settings(node),
        "keeping": node.keeper.supervise_forever(),
        "keeper-renewal": keeper_renewal.renew_if_outdated(lambda: node.core.may_keeper_restart(now()), node.log),
        "probing": node.probes.probe_forever(),
        "database": node.database.report_forever(),
        "echoing": node.addresses.uplinks.probe_forever(),
        "linking": ring_links.poll_forever(node.turned.wait_until),
    }


async def _cancel_and_await_tasks(tasks: Sequence[asyncio.Task[None]]) -> list[BaseException | None]:
    """Cancel the tasks, wait for them, and return the result or exception of each task."""
    for task in tasks:
        task.cancel()
    return await asyncio.gather(*tasks, return_exceptions=True)


def _start_background_task(node: Node, name: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """Start a permanent background task. If the task ends unexpectedly, a bug is logged under `name`."""
    task = asyncio.create_task(work)
    task.add_done_callback(partial(node.on_background_task_ended, name))
    return task


def _save_last_good_settings(settings: Settings, path: str | None, log: Log) -> None:
    """Save a copy of the valid settings, as a fallback in case the settings file is unusable at a later start."""
    try:
        last_good.save(settings, path)
    except OSError as error:
        log.say("settings-not-kept", why=error.strerror or error)


async def _survey_ring_links(node: Node) -> None:
    """Report which nodes have links to each other, while the core needs this data."""
    survey = Survey(
        node.config.me, lambda: node.core.surveys_links, lambda: stale_config.ask_peers_for_config(node), node.post_event
    )
    await survey.poll_forever(node.turned.wait_until)


async def _remind_of_unusable_settings(node: Node) -> None:
    """Log the error in the settings file every REMIND_S seconds until the file is corrected."""
    while True:
        if node.unusable:
            node.log.say("settings-unusable", why=node.unusable, using="the last good ones")
            node.notifier.send_status(f"settings cannot be used, running with the last good ones: {node.unusable}")
        await asyncio.sleep(REMIND_S)


def _enter_real_time_mode(log: Log) -> None:
    """Give the event loop's thread real-time priority, as corosync does for itself.

    Heartbeats, watchdog feeds and takeovers must be on time even when VMs keep every processor busy.
    """
    # The objects created so far live as long as the daemon. Exclude them from garbage collection, so that no time is spent
    # scanning them during a takeover.
    gc.collect()
    gc.freeze()
    sys.setswitchinterval(SWITCH_S)
    try:
        realtime.raise_thread_priority()
    except OSError as error:
        log.say("no-real-time-priority", why=error.strerror or error)


def _on_loop_exception(node: Node, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an exception that no other code has handled. `Node` handles those of the core and of background tasks."""
    error = context.get("exception")
    trace = "".join(traceback.format_exception(error)) if isinstance(error, BaseException) else ""
    node.log.say("bug", action="loop", why=context.get("message", ""), trace=trace)


async def _await_close_or_log(closing: Awaitable[None], log: Log) -> None:
    try:
        await asyncio.wait_for(asyncio.ensure_future(closing), 5)
    except (TimeoutError, CorolistenerError, OSError) as error:
        log.say("closing", why=error)


async def _feed_systemd_watchdog(notifier: Notifier, node: Node) -> None:
    """Feed systemd's watchdog only after a step of the core: a running event loop does not prove that the core works."""
    while True:
        alive = node.try_step_core()
        status = node.status()
        words = "quorate" if status["quorate"] else "not quorate"
        master = next((each["name"] or each["ip"] for each in status["nodes"] if each["role"] == "M"), "nobody")
        if node.pump.broken is None:
            notifier.send_status(f"{'master' if status['acting'] else 'not master'}, {words}, master is {master}")
        if alive:
            notifier.feed_watchdog()
        await asyncio.sleep(notifier.watchdog_s or 10)


def _create_pull_server(settings: Settings, node: Node) -> PullServer | None:
    """Create the server for `config pull` without starting it. Return None if this node has no usable shared key."""
    try:
        keyring = Keyring((Path(settings.cluster.key_file), AUTHKEY), Path(settings.cluster.corosync_conf), node.config.me)
    except ConfigError as error:
        node.log.say("config-pull-unavailable", why=error)
        return None
    read = Versions(settings.cluster.corosync_conf).read_bytes
    own: Callable[[], bytes] = Path(settings.path).read_bytes if settings.path else bytes
    place = settings.event_store_location()
    events = partial(sharing.answer_remote_query, place.local) if place is not None else lambda wanted: b""
    server = PullServer(node.config.me, keyring.keys, read, own, RecentLinks(), events, keyring)
    server.persist_tokens(Path(settings.paths.run, join_tokens.FILE), boot_id())
    server.restart = partial(restart_if_harmless, node)
    server.shared = node.shared.store.find_by_checksum
    if node.vms.belongings is not None:
        server.copy = node.vms.belongings.store.read_copy
    return server


async def _start_pull_server(server: PullServer, settings: Settings, node: Node) -> None:
    """Start the pull server on this node's ring addresses, and retry until that succeeds.

    Runs in the background, so that a DNS outage does not delay the start of the daemon.
    """
    told = ""
    while True:
        try:
            facts = read_facts(parse(await run_in_thread(Versions(settings.cluster.corosync_conf).read_bytes)))
            addresses = next((each.addresses for each in facts.nodes if each.nodeid == node.config.me), ())
            await server.start(addresses, settings.cluster.pull_port)
        except CorolistenerError as error:
            if str(error) != told:
                node.log.say("config-pull-unavailable", why=error)
            told = str(error)
            await asyncio.sleep(LISTEN_AGAIN_S)
        else:
            return


class _Shell:
    """Handles the daemon's signals.

    `kept` is True if the process exits without releasing the cloud IP, locks and service, because the next daemon process takes
    them over.
    """

    def __init__(self, path: str | None, node: Node, operators: Operators, shutdown: Shutdown) -> None:
        self._path = path
        self._node = node
        self._operators = operators
        self._shutdown = shutdown
        node.shared.apply = self.apply_settings
        self.kept = False
        self._again = False
        self._reloading: asyncio.Task[None] | None = None

    def install_signal_handlers(self, early: Sequence[bool] = ()) -> None:
        """Install the signal handlers in the event loop. `early` is non-empty if SIGTERM arrived during startup."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.on_sigterm)
        loop.add_signal_handler(signal.SIGHUP, self._on_sighup)
        loop.add_signal_handler(signal.SIGUSR1, self._reopen_log)
        if early:
            self.on_sigterm()

    def on_sigterm(self) -> None:
        """Handle SIGTERM or SIGINT."""
        asyncio.get_running_loop().create_task(self._leave_or_exit_for_restart())

    async def _leave_or_exit_for_restart(self) -> None:
        """Leave the cluster gracefully. If the daemon is being restarted, exit without leaving: the next process takes over."""
        prepared = self._operators.prepared.is_set()
        jobs = {} if prepared else await asyncio.to_thread(query_stop_jobs)
        if jobs and not is_unit_restarting(jobs):
            vms = self._node.settings.vms
            self._node.notifier.extend_stop_timeout(
                LONGEST_STOP_S if vms.mirror_group else stop_timeout_s(vms.shutdown_timeout_s)
            )
        if prepared or is_unit_restarting(jobs):
            await self._node.extend_deadline_for_restart()
            await self._node.membership.announce_restart()
            self.kept = True
            self._node.left.set()
        elif self._node.pump.broken is not None:
            self._node.left.set()  # after an internal error, the node has released everything and cannot leave gracefully
        elif self._shutdown.departing:
            # The node is already leaving, and waits until its VMs are gone. Ignore the first signal; a second signal aborts the
            # wait.
            self._shutdown.departing = False
        else:
            self._node.process_events([LeaveAsked(is_host_shutting_down(jobs), is_host_rebooting(jobs))])

    def _reopen_log(self) -> None:
        """Reopen the log after logrotate has moved the file. Nothing else is reloaded."""
        asyncio.get_running_loop().run_in_executor(None, self._node.log.reopen)

    def _on_sighup(self) -> None:
        """Reopen the log, and reload settings and corosync.conf. A signal during a reload triggers a second reload."""
        self._reopen_log()
        self._again = True
        if self._reloading is None:
            self._reloading = asyncio.get_running_loop().create_task(self._reload_while_requested())

    async def _reload_while_requested(self) -> None:
        try:
            while self._again:
                self._again = False
                self._node.notifier.send_reloading()
                await self._reload_settings()
                self._node.notifier.send_ready()
        finally:
            self._reloading = None

    async def _reload_settings(self) -> None:
        """Reload the settings, or keep the current settings if the file is invalid.

        No host names are resolved. Files are read in a thread, because the disk may hang.
        """
        node = self._node
        log = self._node.log
        try:
            fresh = await run_in_thread(lambda: settings_module.load_to_run(self._path))
        except (CorolistenerError, OSError) as error:
            log.say("settings-kept", why=error)
            return
        await self.apply_settings(fresh, await conf_edits.read_unless_edited(node, fresh.cluster.corosync_conf))

    async def apply_settings(self, fresh: Settings, cluster: Cluster | None = None) -> None:
        """Use new, valid settings. Without `cluster`, corosync.conf stays as the core knows it."""
        node = self._node
        node.apply_settings(fresh, cluster or node.core.config_file_states().own)
        if tables := dict.fromkeys(key.partition(".")[0] for key in node.config.shared.restart):
            node.log.say("settings-need-restart", tables=" ".join(tables))
        await run_in_thread(partial(_save_last_good_settings, fresh, self._path, node.log))
