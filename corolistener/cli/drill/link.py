"""A drill's contact with the cluster: the order that a thread repeats, the waits, and the stored results."""

import argparse
import contextlib
import secrets
import threading
import time
from collections.abc import Callable
from typing import Any, Self

from corolistener.answers.drill import Echo, Prospect, Trial
from corolistener.answers.status import Status
from corolistener.cli.common import session, waiting
from corolistener.cli.common.waiting import Seen
from corolistener.client import Client
from corolistener.core.protocol.drill import DrillStep
from corolistener.errors import CorolistenerError, RequestRefused
from corolistener.host.threads import start_thread
from corolistener.wire.control.arguments import replace_control_characters

REPEAT_S = 0.5
LOOK_S = 0.1
TEXT_MOST = 250
STORING = "the result is being stored"


class Late(CorolistenerError):
    """A wait has outlasted --timeout."""


class Link:
    """Within `with`, the cluster hears the order. The methods raise ClientError, RequestRefused and Late."""

    def __init__(self, args: argparse.Namespace, daemon: Client, node: int, name: str) -> None:
        self.args = args
        self.daemon = daemon
        self.node = node
        self.name = name
        self.token = secrets.token_hex(8)
        self._changed = threading.Event()
        self.set_order(DrillStep.WAIT)

    def set_order(self, step: DrillStep, boot: str = "") -> None:
        self._order = {"node": self.node, "token": self.token, "step": step.value, "boot": boot}
        self._changed.set()

    def __enter__(self) -> Self:
        self._repeating = start_thread(self._repeat_order)
        return self

    def __exit__(self, *_: object) -> None:
        self.set_order(DrillStep.END)
        with contextlib.suppress(CorolistenerError):  # the order then lapses
            self._repeating.result()

    def _repeat_order(self) -> None:
        with session.open_admin(self.args.config) as daemon:
            while True:
                self._changed.clear()
                order = self._order
                daemon.request("drill", order)
                if order["step"] == DrillStep.END.value:
                    return
                self._changed.wait(REPEAT_S)

    def fetch_prospect(self) -> Prospect:
        found: Prospect = self.daemon.request("drill", {"node": self.node})
        if found["token"] not in ("", self.token):
            raise RequestRefused("busy", "another drill is in progress; wait for its end")
        return found

    def fetch_echo(self) -> Echo | None:
        """Return the node's last answer to the present step."""
        echo = self.fetch_prospect()["echo"]
        return echo if echo is not None and echo["step"] == self._order["step"] else None

    def poll_until_done(self, look: Callable[[], str], more_s: float = 0) -> None:
        """Show what `look` returns, until that is ''. `more_s` is added to --timeout."""
        progress = waiting.Progress()
        limit_s = self.args.timeout + more_s
        ends = time.monotonic() + limit_s
        try:
            while line := look():
                if time.monotonic() >= ends:
                    raise Late(f"the drill ends after a wait of {limit_s:g} s: {line}")
                progress.show(Seen(line))
                time.sleep(LOOK_S)
        finally:
            progress.finish()

    def store_trial(self, trial: Trial) -> None:
        text = replace_control_characters(trial["text"])[:TEXT_MOST]
        result = {"node": self.node, "means": trial["means"], "passed": trial["passed"], "text": text}
        self.request_until_committed(
            "drill-result", result, lambda status: any(result.items() <= each.items() for each in status["drills"])
        )

    def request_until_committed(self, verb: str, args: dict[str, Any], done: Callable[[Status], bool]) -> None:
        """Repeat a request until the committed ledger shows it. The master may change meanwhile."""

        def send_and_check() -> str:
            try:
                self.daemon.request(verb, args)
            except RequestRefused as refused:
                if refused.code not in ("busy", "no-master", "timed-out"):
                    raise
                return f"the result cannot be stored yet: {refused.why}"
            time.sleep(REPEAT_S)
            return "" if done(self.daemon.status()) else STORING

        self.poll_until_done(send_and_check)
        self.poll_until_done(lambda: "" if self.daemon.status()["ledger"]["committed"] else STORING)
