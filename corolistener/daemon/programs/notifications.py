"""Connects the decisions about notifications (history/alerts, diagnosis/debounce, history/outbox) to corosync and processes.

Each attempt is a process of its own, `corolistener notify deliver`. It has ordinary priority, and reads its job and the
receiver's secrets from standard input.
"""

import asyncio
import time
from collections.abc import Iterable

import msgspec

from corolistener.corosync import cpg
from corolistener.daemon.control.sessions import Request, Sessions
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.node.node import Node
from corolistener.daemon.process.clock import now
from corolistener.daemon.programs.own_diagnosis import OwnDiagnosis
from corolistener.daemon.ring.side_group import SideGroup
from corolistener.diagnosis.debounce import Lasting, poll_interval_ms
from corolistener.diagnosis.digest import with_fallback_text
from corolistener.effects.store.last_words import WordsFile, read_words_file
from corolistener.history import outbox
from corolistener.history.alerts import Alerts
from corolistener.history.memory import Findings
from corolistener.host.programs import Programs, describe_exit, own_command_line
from corolistener.host.threads import run_in_thread
from corolistener.host.ticks import sleep_until_tick
from corolistener.wire import notices
from corolistener.wire.control.fields import require_choice
from corolistener.wire.notices import Job, Notice, Outcome

TICK_S = 1.0


class Notifications:
    """Waits until the settings have a receiver, and then sends notifications."""

    def __init__(self, node: Node, sessions: Sessions, findings: Findings) -> None:
        self._node = node
        self._findings = findings
        self._group = SideGroup(notices.GROUP, self._on_group_event)
        self._outbox = outbox.Outbox(node.config.me, "", "", outbox.Kept())
        self._jobs: asyncio.Queue[Job] = asyncio.Queue()
        self._programs = Programs()
        sessions.register_verbs(self)

    @verb("notify-tested")
    async def _handle_notify_tested(self, request: Request, channel: str) -> None:
        """Forget the last failure of `channel` (mail or webhook) on all nodes, because a test message has arrived."""
        require_choice("channel", channel, notices.CHANNELS)
        tested = notices.Tested(channel)
        self._dispatch_notices_and_jobs([tested, *self._outbox.on_notice(self._node.config.me, tested, now())])

    async def run(self) -> None:
        """Wait until the settings have a receiver, and then send notifications until cancelled."""
        node = self._node
        while not node.settings.notify.configured_channels():
            await node.turned.wait_until(lambda: self._findings.ended or node.settings.notify.configured_channels())
            self._findings.ended.clear()
        self._findings.wanted = True
        data, written = await run_in_thread(lambda: read_words_file(node.settings.paths.state, outbox.MEMORY))
        kept = outbox.load_kept_state(data, time.time() - written)
        self._outbox = outbox.Outbox(node.config.me, node.config.cluster.name, node.incarnation, kept)
        file = WordsFile(node.settings.paths.state, lambda why: node.log.say("notifications-not-kept", why=why), outbox.MEMORY)
        lasting = Lasting(self._findings, now(), kept.witnessed)
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(
                    self._keep_ticking_outbox(Alerts(node.core, self._findings, now(), kept.ended), lasting, file)
                )
                tasks.create_task(self._keep_diagnosing(lasting))
                tasks.create_task(self._group.run())
                while True:
                    job = await self._jobs.get()
                    tasks.create_task(self._deliver_and_log(self._with_briefing(job, lasting)))
        finally:
            file.close(0.1)
            self._programs.close()

    def _with_briefing(self, job: Job, lasting: Lasting) -> Job:
        try:
            names = {int(each.id): each.name or f"node {each.id}" for each in self._node.core.config_file_states().nodes}
            return with_fallback_text(job, lasting, self._findings, names, now())
        except Exception as error:  # noqa: BLE001 - it would end all notifications, and the job can be sent without the text
            self._node.log.say("bug", action="notification", why=repr(error))
            return job

    async def _keep_diagnosing(self, lasting: Lasting) -> None:
        diagnosis = OwnDiagnosis(self._node, self._programs)
        while True:
            delay_ms = int(self._node.settings.notify.delay_s * 1000)
            await asyncio.sleep(poll_interval_ms(delay_ms) / 1000)
            if not self._node.settings.notify.configured_channels():
                continue
            status = await diagnosis.diagnose()
            if status is None:
                lasting.due = {}  # the other nodes report, also that this one cannot run its self-check
            else:
                lasting.on_diagnosis(status, now(), delay_ms)

    async def _keep_ticking_outbox(self, alerts: Alerts, lasting: Lasting, file: WordsFile) -> None:
        saved = None
        while True:
            settings = self._node.settings.notify
            self._outbox.configure_channels(settings.configured_channels(), alerts.ended)
            delay_ms = int(settings.delay_s * 1000)
            self._dispatch_notices_and_jobs(
                self._outbox.claim_due_topics(
                    alerts.update_due_subjects(now(), delay_ms) | lasting.due, now(), delay_ms, lasting.explained
                )
            )
            if (kept := self._outbox.state_to_keep(alerts.ended)) != saved:
                file.write_in_background(msgspec.to_builtins(saved := kept))
            await sleep_until_tick(TICK_S)

    def _on_group_event(self, value: cpg.Value) -> None:
        if isinstance(value, cpg.GroupChanged):
            members, joined = ({each.node for each in some} for some in (value.members, value.joined))
            self._dispatch_notices_and_jobs(self._outbox.on_group_changed(members, joined, now()))
        elif isinstance(value, cpg.Delivered) and (notice := notices.decode(value.message)) is not None:
            self._dispatch_notices_and_jobs(self._outbox.on_notice(value.node, notice, now()))

    def _dispatch_notices_and_jobs(self, decided: Iterable[Notice | Job]) -> None:
        for each in decided:
            if isinstance(each, Job):
                self._jobs.put_nowait(each)
            else:
                self._group.send(notices.encode(each))

    async def _deliver_and_log(self, job: Job) -> None:
        outcome = await self._attempt_delivery(job)
        say = self._node.log.say
        result = self._outbox.on_job_finished(job, outcome, now())
        self._dispatch_notices_and_jobs([result])
        if outcome.delivered:
            say("notification-sent", channel=job.channel, id=job.id)
        if result.subjects and not outcome.delivered:
            say("notification-given-up", channel=job.channel, id=job.id, why=outcome.why)
        elif outcome.why:
            say("notification-failed", channel=job.channel, id=job.id, why=outcome.why)

    async def _attempt_delivery(self, job: Job) -> Outcome:
        settings = self._node.settings
        try:
            async with asyncio.timeout(outbox.ATTEMPT_MS / 1000):
                words = [*own_command_line(settings.path), "notify", "deliver"]
                order = msgspec.json.encode((job, settings.notify))
                program, answer = await self._programs.run_with_output(words, order)
            return msgspec.json.decode(answer, type=Outcome)
        except TimeoutError:
            return Outcome(False, f"not delivered within {outbox.ATTEMPT_MS // 1000} s")
        except OSError as error:
            return Outcome(False, f"the sending process cannot be started: {error.strerror}")
        except msgspec.DecodeError:  # its error output is not shown, because it may have secrets
            return Outcome(False, f"the sending process has ended with {describe_exit(program.code)}")
