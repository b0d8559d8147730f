"""Takes the drained node down by one means at a time, and brings it back."""

import asyncio
import contextlib
import time
from collections.abc import Callable
from functools import partial

from corolistener.answers.drill import Drilled, Echo, Trial
from corolistener.cli.common.parser import complain
from corolistener.cli.drill.failover import Failover, promised_failover_ms
from corolistener.cli.drill.link import Late, Link
from corolistener.core.fencing.drill_results import AGENT, LOCKS, WATCHDOG
from corolistener.core.protocol.drill import DrillStep
from corolistener.effects.fencing import trial as agents
from corolistener.effects.fencing.agents import Level
from corolistener.effects.peer.hearing import Hearing
from corolistener.errors import EffectError, RequestRefused
from corolistener.host.share_lock import BUSY, HELD, ShareLock
from corolistener.text.failover_time import format_seconds

STILL_RUNS_S = 2.0
"""A node that answers this long after its agent's success was not switched off."""


def join_agent_programs(level: Level) -> str:
    return " and ".join(agent.program for agent in level)


def _failed_trial(means: str, text: str, promised: int | None = None) -> Trial:
    return Trial(means=means, passed=False, measured_ms=None, promised_ms=promised, text=text)


class Trials:
    """Fills `drilled`. `listed_name` is the node's name in corosync.conf, and `hook` the storage hook."""

    def __init__(self, link: Link, drilled: Drilled, listed_name: str, hook: str) -> None:
        self._link = link
        self._drilled = drilled
        self._listed_name = listed_name
        self._hook = hook
        self._boot = ""
        self._used: list[Level] = []

    def try_fence_agents(self, levels: list[Level]) -> None:
        """Try each level, because the cluster believes whichever succeeds. The means passes when all have."""
        for level in levels:
            trial = self._run_trial(partial(self._switch_off_and_verify, level))
            if not trial["passed"]:
                break
        self._link.store_trial(trial)

    def try_watchdog(self) -> None:
        self._link.store_trial(self._run_trial(self._starve_watchdog))

    def _run_trial(self, strike: Callable[[], Trial]) -> Trial:
        """Take the node down with `strike`, and measure the failover. Return a failure at once, and a success when the node is
        back from a boot."""
        link = self._link
        self._boot = self._await_member()
        with contextlib.ExitStack() as stack:
            directories = self._order_and_await_echo(DrillStep.PREPARE)["locked"]
            locks = self._probe_contended_locks([stack.enter_context(ShareLock(each, link.node)) for each in directories])
            figures = link.fetch_prospect()["endurance"]
            assert figures is not None
            self._drilled["promised_ms"] = promised_failover_ms(figures)
            stack.callback(self._end_trial_and_power_on)
            trial = strike()
            self._drilled["trials"].append(trial)
            if not trial["passed"]:
                return trial
            failover = Failover(link, figures, locks, self._hook, self._last_heard_at())
            failover.measure_proof_and_locks()
            self._drilled["remarks"] += [each for each in failover.unmeasured_remarks() if each not in self._drilled["remarks"]]
        self._await_boot(trial)
        if failover.took_ms is not None:
            self._drilled["failover_ms"] = max(failover.took_ms, self._drilled["failover_ms"] or 0)
        if failover.of_locks is not None:
            self._record_lock_trial(failover.of_locks)
        return trial

    def _await_member(self) -> str:
        """Wait until the node is a member. Return the node's boot id."""
        link = self._link
        link.poll_until_done(lambda: "" if link.fetch_prospect()["boot"] else f"waiting until {link.name} is back")
        return link.fetch_prospect()["boot"]

    def _await_boot(self, trial: Trial) -> None:
        """Wait until the node is back, and raise RequestRefused if it has not booted. Only a new boot shows that the silence
        was the work of the means."""
        try:
            boot = self._await_member()
        except Late as late:
            advice = "switch it on, and repeat the drill"
            raise Late(f"{late}; {trial['text']}, but that counts only after a boot: {advice}") from None
        if boot == self._boot:
            raise RequestRefused("failed", f"{self._link.name} was only out of reach, and has not booted: repeat the drill")

    def _record_lock_trial(self, trial: Trial) -> None:
        """Each loss tries the locks too. The first failure stays."""
        if all(each["passed"] for each in self._drilled["trials"] if each["means"] == LOCKS):
            self._drilled["trials"].append(trial)
            self._link.store_trial(trial)

    def _order_and_await_echo(self, step: DrillStep) -> Echo:
        """Give an order, and wait until the node has nothing against it."""
        link = self._link
        link.set_order(step, self._boot)

        def poll_echo() -> str:
            echo = link.fetch_echo()
            if echo is None:
                return f"asking {link.name}"
            return f"{link.name} is not ready: {echo['why']}" if echo["why"] else ""

        link.poll_until_done(poll_echo)
        return self._require_echo()

    def _require_echo(self) -> Echo:
        if (echo := self._link.fetch_echo()) is None:
            raise RequestRefused("failed", "the cluster has ended the drill: repeat it")
        return echo

    def _last_heard_at(self) -> float:
        return time.monotonic() - self._require_echo()["ms_ago"] / 1000

    def _is_gone(self) -> bool:
        return self._link.fetch_prospect()["boot"] != self._boot

    def _probe_contended_locks(self, locks: list[ShareLock]) -> list[ShareLock]:
        """Return the locks that this node sees as held by the other."""
        self._link.poll_until_done(lambda: "" if all(each.state for each in locks) else "trying its locks")
        for each in locks:
            if each.state == HELD:
                self._record_lock_trial(
                    _failed_trial(LOCKS, f"another node could take its lock in {each.directory} while it ran")
                )
        return [each for each in locks if each.state == BUSY]

    def _starve_watchdog(self) -> Trial:
        link = self._link
        announced_ms = self._order_and_await_echo(DrillStep.STARVE)["watchdog_ms"]
        limit_ms = announced_ms + link.fetch_prospect()["margin_ms"]

        def poll_starvation() -> str:
            echo = self._require_echo()
            if echo["why"] or echo["watchdog_ms"] != announced_ms:
                why = echo["why"] or "its timeout has changed"
                raise RequestRefused("refused", f"{link.name} feeds its watchdog again: {why}")
            if echo["starved_ms"] > limit_ms or self._is_gone():
                return ""
            return f"{link.name} starves its watchdog, which must reset it within {format_seconds(announced_ms)}"

        link.poll_until_done(poll_starvation, limit_ms / 1000)
        lived_ms = self._require_echo()["starved_ms"]
        times = f"{format_seconds(lived_ms)} after the last feed; announced: {format_seconds(announced_ms)}"
        if lived_ms > limit_ms:
            return _failed_trial(WATCHDOG, f"the node still ran {times}", announced_ms)
        text = f"the node fell silent {times}"
        return Trial(means=WATCHDOG, passed=True, measured_ms=lived_ms, promised_ms=announced_ms, text=text)

    def _switch_off_and_verify(self, level: Level) -> Trial:
        link = self._link
        for asked in asyncio.run(agents.query_power_states(level, {link.node: self._listed_name}, [link.node]))[link.node]:
            if not asked.ok:
                return _failed_trial(AGENT, asked.words)
            if asked.words != "on":
                return _failed_trial(AGENT, f"{asked.program} reports the running node as off")
        self._order_and_await_echo(DrillStep.AGENT)
        print(f"running {join_agent_programs(level)}", flush=True)
        self._used.append(level)
        began = time.monotonic()
        try:
            self._switch_power(level, on=False)
        except EffectError as error:
            return _failed_trial(AGENT, error.why)
        late = time.monotonic() + STILL_RUNS_S
        link.poll_until_done(
            lambda: "" if self._is_gone() or self._last_heard_at() > late else f"waiting until {link.name} is missed"
        )
        if self._last_heard_at() > late:
            return _failed_trial(AGENT, f"{join_agent_programs(level)} has reported success, but the node still ran")
        took_ms = max(0, round((self._last_heard_at() - began) * 1000))
        text = f"{join_agent_programs(level)} has switched the node off in {format_seconds(took_ms)}"
        return Trial(means=AGENT, passed=True, measured_ms=took_ms, promised_ms=None, text=text)

    def _switch_power(self, level: Level, on: bool) -> None:
        asyncio.run(agents.switch_power(level, self._link.node, self._listed_name, Hearing().is_node_heard, on))

    def _end_trial_and_power_on(self) -> None:
        """End the trial, also after an interruption. Switch on what an agent has switched off, whichever machine that is."""
        link = self._link
        link.set_order(DrillStep.WAIT, self._boot)
        try:
            if self._used:
                link.poll_until_done(self._poll_settling)
        finally:
            for level in self._used:
                try:
                    self._switch_power(level, on=True)
                except EffectError as error:
                    complain(f"if {link.name} is off, switch it on yourself: {error.why}")

    def _poll_settling(self) -> str:
        """Return a progress line until the cluster has settled, and then ''. A half needs a proof in any case, so its own fence
        may still come."""
        link = self._link
        known = self._is_gone() or link.fetch_echo() is not None
        return "" if known and link.daemon.status()["verdict"]["state"] != "waits" else "waiting until the cluster has settled"
