"""Takes the drained node down by one means at a time, and brings it back."""

import asyncio
import contextlib
import time
from collections.abc import Callable
from functools import partial

from corolistener.answers.drill import Drilled, Echo, Trial
from corolistener.cli.common.parser import complain
from corolistener.cli.drill.failover import Failover, promised_ms
from corolistener.cli.drill.link import Late, Link
from corolistener.core.fencing.drill_results import AGENT, LOCKS, WATCHDOG
from corolistener.core.protocol.drill import DrillStep
from corolistener.effects.fencing import trial as agents
from corolistener.effects.fencing.agents import Level
from corolistener.effects.peer.hearing import Hearing
from corolistener.errors import EffectError, RequestRefused
from corolistener.host.share_lock import BUSY, HELD, ShareLock
from corolistener.text.failover_time import seconds

STILL_RUNS_S = 2.0
"""A node that answers this long after its agent's success was not switched off."""


def programs(level: Level) -> str:
    return " and ".join(agent.program for agent in level)


def _failed(means: str, text: str, promised: int | None = None) -> Trial:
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

    def of_agents(self, levels: list[Level]) -> None:
        """Try each level, because the cluster believes whichever succeeds. The means passes when all have."""
        for level in levels:
            trial = self._try(partial(self._switch_off, level))
            if not trial["passed"]:
                break
        self._link.store(trial)

    def of_watchdog(self) -> None:
        self._link.store(self._try(self._starve))

    def _try(self, strike: Callable[[], Trial]) -> Trial:
        """Return a failure at once, and a success when the node is back from a boot."""
        link = self._link
        self._boot = self._await_member()
        with contextlib.ExitStack() as stack:
            directories = self._obeyed(DrillStep.PREPARE)["locked"]
            locks = self._contended([stack.enter_context(ShareLock(each, link.node)) for each in directories])
            figures = link.prospect()["endurance"]
            assert figures is not None
            self._drilled["promised_ms"] = promised_ms(figures)
            stack.callback(self._relent)
            trial = strike()
            self._drilled["trials"].append(trial)
            if not trial["passed"]:
                return trial
            failover = Failover(link, figures, locks, self._hook, self._heard_at())
            failover.measure()
            self._drilled["remarks"] += [each for each in failover.remarks() if each not in self._drilled["remarks"]]
        self._await_boot(trial)
        if failover.took_ms is not None:
            self._drilled["failover_ms"] = max(failover.took_ms, self._drilled["failover_ms"] or 0)
        if failover.of_locks is not None:
            self._of_locks(failover.of_locks)
        return trial

    def _await_member(self) -> str:
        """Return the node's boot id."""
        link = self._link
        link.wait(lambda: "" if link.prospect()["boot"] else f"waiting until {link.name} is back")
        return link.prospect()["boot"]

    def _await_boot(self, trial: Trial) -> None:
        """Only a new boot shows that the silence was the work of the means."""
        try:
            boot = self._await_member()
        except Late as late:
            advice = "switch it on, and repeat the drill"
            raise Late(f"{late}; {trial['text']}, but that counts only after a boot: {advice}") from None
        if boot == self._boot:
            raise RequestRefused("failed", f"{self._link.name} was only out of reach, and has not booted: repeat the drill")

    def _of_locks(self, trial: Trial) -> None:
        """Each loss tries the locks too. The first failure stays."""
        if all(each["passed"] for each in self._drilled["trials"] if each["means"] == LOCKS):
            self._drilled["trials"].append(trial)
            self._link.store(trial)

    def _obeyed(self, step: DrillStep) -> Echo:
        """Give an order, and wait until the node has nothing against it."""
        link = self._link
        link.order(step, self._boot)

        def look() -> str:
            echo = link.echo()
            if echo is None:
                return f"asking {link.name}"
            return f"{link.name} is not ready: {echo['why']}" if echo["why"] else ""

        link.wait(look)
        return self._echo()

    def _echo(self) -> Echo:
        if (echo := self._link.echo()) is None:
            raise RequestRefused("failed", "the cluster has ended the drill: repeat it")
        return echo

    def _heard_at(self) -> float:
        return time.monotonic() - self._echo()["ms_ago"] / 1000

    def _is_gone(self) -> bool:
        return self._link.prospect()["boot"] != self._boot

    def _contended(self, locks: list[ShareLock]) -> list[ShareLock]:
        """Return the locks that this node sees as held by the other."""
        self._link.wait(lambda: "" if all(each.state for each in locks) else "trying its locks")
        for each in locks:
            if each.state == HELD:
                self._of_locks(_failed(LOCKS, f"another node could take its lock in {each.directory} while it ran"))
        return [each for each in locks if each.state == BUSY]

    def _starve(self) -> Trial:
        link = self._link
        announced_ms = self._obeyed(DrillStep.STARVE)["watchdog_ms"]
        limit_ms = announced_ms + link.prospect()["margin_ms"]

        def look() -> str:
            echo = self._echo()
            if echo["why"] or echo["watchdog_ms"] != announced_ms:
                why = echo["why"] or "its timeout has changed"
                raise RequestRefused("refused", f"{link.name} feeds its watchdog again: {why}")
            if echo["starved_ms"] > limit_ms or self._is_gone():
                return ""
            return f"{link.name} starves its watchdog, which must reset it within {seconds(announced_ms)}"

        link.wait(look, limit_ms / 1000)
        lived_ms = self._echo()["starved_ms"]
        times = f"{seconds(lived_ms)} after the last feed; announced: {seconds(announced_ms)}"
        if lived_ms > limit_ms:
            return _failed(WATCHDOG, f"the node still ran {times}", announced_ms)
        text = f"the node fell silent {times}"
        return Trial(means=WATCHDOG, passed=True, measured_ms=lived_ms, promised_ms=announced_ms, text=text)

    def _switch_off(self, level: Level) -> Trial:
        link = self._link
        for asked in asyncio.run(agents.power_states(level, {link.node: self._listed_name}, [link.node]))[link.node]:
            if not asked.ok:
                return _failed(AGENT, asked.words)
            if asked.words != "on":
                return _failed(AGENT, f"{asked.program} reports the running node as off")
        self._obeyed(DrillStep.AGENT)
        print(f"running {programs(level)}", flush=True)
        self._used.append(level)
        began = time.monotonic()
        try:
            self._switch(level, on=False)
        except EffectError as error:
            return _failed(AGENT, error.why)
        late = time.monotonic() + STILL_RUNS_S
        link.wait(lambda: "" if self._is_gone() or self._heard_at() > late else f"waiting until {link.name} is missed")
        if self._heard_at() > late:
            return _failed(AGENT, f"{programs(level)} has reported success, but the node still ran")
        took_ms = max(0, round((self._heard_at() - began) * 1000))
        text = f"{programs(level)} has switched the node off in {seconds(took_ms)}"
        return Trial(means=AGENT, passed=True, measured_ms=took_ms, promised_ms=None, text=text)

    def _switch(self, level: Level, on: bool) -> None:
        asyncio.run(agents.switch(level, self._link.node, self._listed_name, Hearing().hears, on))

    def _relent(self) -> None:
        """End the trial, also after an interruption. Switch on what an agent has switched off, whichever machine that is."""
        link = self._link
        link.order(DrillStep.WAIT, self._boot)
        try:
            if self._used:
                link.wait(self._unsettled)
        finally:
            for level in self._used:
                try:
                    self._switch(level, on=True)
                except EffectError as error:
                    complain(f"if {link.name} is off, switch it on yourself: {error.why}")

    def _unsettled(self) -> str:
        """A half needs a proof in any case, so its own fence may still come."""
        link = self._link
        known = self._is_gone() or link.echo() is not None
        return "" if known and link.daemon.status()["verdict"]["state"] != "waits" else "waiting until the cluster has settled"
