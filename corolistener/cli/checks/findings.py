"""Result types and runner for `corolistener check`. Each check runs in its own thread, because any check may hang."""

import dataclasses
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple, TypeVar

from corolistener.answers.diagnosis import Diagnosed
from corolistener.cli.checks.time_limits import timeout_text, wait_for_result
from corolistener.cli.common import modules
from corolistener.coroconf.facts import Facts
from corolistener.coroconf.tree import Document
from corolistener.corosync.errors import CsError
from corolistener.errors import CorolistenerError
from corolistener.host.threads import start_thread
from corolistener.settings.schema import Settings

OK = "ok"
NOTE = "note"
WARNING = "warning"
ERROR = "error"
"""The levels of findings. A note is only information. A warning means that something works, but is probably a mistake."""
UNCHECKED = "unchecked"
T = TypeVar("T")


@dataclasses.dataclass(frozen=True, slots=True)
class Finding:
    """A finding is one line of the output of `check`.

    `path` and `line` locate the problem in a file. They are "" and 0 if the finding is not about a file. `code` is that of a
    problem of the diagnosis. `vm` and `fenced` are as in `NodeFinding`. `local` is False if the diagnosis has supplied it.
    """

    level: str
    topic: str
    text: str
    path: str = ""
    line: int = 0
    code: str = ""
    vm: str = ""
    fenced: int = 0
    local: bool = True

    def __str__(self) -> str:
        if self.line:
            where = f"{self.path}:{self.line}: "
        elif self.path:
            where = f"{self.path}: "
        else:
            where = ""
        return f"{self.level:<8} {self.topic}: {where}{self.text}" + (f" [{self.code}]" if self.code else "")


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
    does not answer, and `status` if the daemon does not."""

    settings: Settings
    document: Document | None
    facts: Facts | None
    ring: Ring | None = None
    status: Diagnosed | None = None

    def node_name(self, node: int) -> str:
        """Return the name of a node in corosync.conf."""
        entry = self.facts.node(node) if self.facts is not None else None
        return entry.name if entry is not None and entry.name else f"node {node}"

    def is_without_vms(self, node: int) -> bool:
        """Return whether the daemon knows that a node has neither VMs nor a hypervisor, as after `join --vms none`."""
        carriers = self.status["vms"]["nodes"] if self.status is not None and "vms" in self.status else []
        return any(each["id"] == node and each.get("hypervisor") is False and not each["vms"] for each in carriers)

    def cmap_value(self, key: str) -> object:
        """Return the value of a cmap key, or None if corosync does not respond or the key does not exist."""
        return None if self.ring is None else self.ring.values.get(key)


class Check(NamedTuple):
    """The description of one check.

    - `topic`: the prefix of the check's output lines.
    - `look`: the function that performs the check.
    - `asks`: the component that the check queries. The timeout message names this component.
    - `grave`: True if a timeout is an error, False if it only leaves something unchecked.
    - `more_s`: how much longer than the others it may take.
    - `noisy`: True if other programs log errors about it, as libvirt does about a probe of its port. The self-check omits it.
    """

    topic: str
    look: Callable[[Found], Iterable[Finding]]
    asks: str = "a disk"
    grave: bool = False
    more_s: float = 0
    noisy: bool = False


def run_with_timeout(what: str, function: Callable[[], T]) -> T:
    """Run a function that may hang, and return its result. Raises its exception, or TimeoutError."""
    return wait_for_result(start_thread(function), what, time.monotonic())


def run_all(checks: Sequence[Check], found: Found) -> Iterator[Finding]:
    """Run all checks in parallel, and yield their findings in the order of `checks`.

    The checks that get no answer share one last finding, unless their silence is an error.
    """
    began = time.monotonic()
    unchecked = list[str]()
    for check, result in [(check, start_thread(partial(_run_check, check, found))) for check in checks]:
        try:
            yield from wait_for_result(result, check.asks, began + check.more_s)
        except (TimeoutError, subprocess.TimeoutExpired):
            if check.grave:
                yield Finding(ERROR, check.topic, f"{check.asks}: {timeout_text()}")
            else:
                unchecked.append(f"{check.topic} ({check.asks})")
    if unchecked:
        yield Finding(WARNING, UNCHECKED, f"could not be checked, with {timeout_text()}: {', '.join(dict.fromkeys(unchecked))}")


def _run_check(check: Check, found: Found) -> list[Finding]:
    """Run one check and return its findings. If the check raises an exception, that is reported as a finding too."""
    findings: list[Finding] = []
    try:
        findings.extend(check.look(found))
    except TimeoutError:
        raise
    except ModuleNotFoundError as error:
        findings.append(Finding(ERROR, check.topic, modules.describe_missing(error)))
    except (OSError, CorolistenerError, CsError) as error:
        findings.append(Finding(ERROR, check.topic, str(error)))
    return findings
