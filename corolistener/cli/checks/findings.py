"""Result types and runner for `corolistener check`. Each check runs in its own thread, because any check may hang."""

import dataclasses
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple, TypeVar

from corolistener.coroconf.facts import Facts
from corolistener.coroconf.tree import Document
from corolistener.corosync.errors import CsError
from corolistener.errors import CorolistenerError
from corolistener.host.threads import started
from corolistener.settings.schema import Settings

OK, NOTE, WARNING, ERROR = "ok", "note", "warning", "error"
"""The levels of findings. A note is only information. A warning means that something works, but is probably a mistake."""
SILENT = "no answer within a second"
T = TypeVar("T")


@dataclasses.dataclass(frozen=True, slots=True)
class Finding:
    """A finding is one line of the output of `check`.

    `path` and `line` locate the problem in a file. They are "" and 0 if the finding is not about a file.
    """

    level: str
    topic: str
    text: str
    path: str = ""
    line: int = 0

    def __str__(self) -> str:
        where = f"{self.path}:{self.line}: " if self.line else f"{self.path}: " if self.path else ""
        return f"{self.level:<8} {self.topic}: {where}{self.text}"


class Votes(NamedTuple):
    """votequorum's state on this node. `here` is the number of votes present, and `needed` the number required for quorum."""

    quorate: bool
    here: int
    needed: int


class Ring(NamedTuple):
    """The state of corosync on this node: the cmap keys, and the vote counts (None if votequorum is not in use)."""

    values: Mapping[str, object]
    votes: Votes | None = None


@dataclasses.dataclass(frozen=True, slots=True)
class Found:
    """The input of the checks. `document` and `facts` are None if corosync.conf is not valid, `ring` is None if corosync
    does not answer."""

    settings: Settings
    document: Document | None
    facts: Facts | None
    ring: Ring | None = None

    def said(self, key: str) -> object:
        """Return the value of a cmap key, or None if corosync does not respond or the key does not exist."""
        return None if self.ring is None else self.ring.values.get(key)


class Check(NamedTuple):
    """The description of one check.

    - `topic`: the prefix of the check's output lines.
    - `look`: the function that performs the check.
    - `asks`: the component that the check queries. The timeout message names this component.
    - `grave`: True if a timeout is an error, False if it is a warning.
    """

    topic: str
    look: Callable[[Found], Iterable[Finding]]
    asks: str = "a disk"
    grave: bool = False


def within(end: float, function: Callable[[], T]) -> T:
    """Run the function with a deadline. Return its result, or re-raise its exception.

    Raises TimeoutError if the function has not finished by the deadline `end`, a time.monotonic() value.
    """
    return started(function).result(max(0.0, end - time.monotonic()))


def run_all(checks: Sequence[Check], found: Found, end: float) -> Callable[[], Iterator[Finding]]:
    """Start all checks in parallel, and return a function that yields their findings in the order of `checks`.

    A check that is still running at the deadline `end` is reported as timed out.
    """
    running = [(check, started(partial(_looked, check, found))) for check in checks]

    def findings() -> Iterator[Finding]:
        for check, result in running:
            try:
                yield from result.result(max(0.0, end - time.monotonic()))
            except TimeoutError:
                yield _silent(check)

    return findings


def _silent(check: Check) -> Finding:
    return Finding(ERROR if check.grave else WARNING, check.topic, f"{check.asks}: {SILENT}")


def _looked(check: Check, found: Found) -> list[Finding]:
    """Run one check and return its findings. If the check raises an exception, that is reported as a finding too."""
    findings: list[Finding] = []
    try:
        findings.extend(check.look(found))
    except subprocess.TimeoutExpired:
        findings.append(_silent(check))
    except (OSError, CorolistenerError, CsError) as error:
        findings.append(Finding(ERROR, check.topic, str(error)))
    return findings
