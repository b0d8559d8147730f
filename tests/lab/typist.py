"""Types the commands of the manual on the lab's machines, and compares their outputs with the page.

    with Typist(cluster.nodes) as typist:
        drain, listing = manual.steps("operations", "Maintenance")
        typist.type(drain)
        typist.repeat(listing)

With `-s`, a test prints the session with the names of the pages, ready to be copied into a page.
"""

import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from lab import manual
from lab.machine import SHARED, poll
from lab.manual import Step
from lab.node import Node, daemon_argv
from lab.packages import BUILD_LIMIT_S
from lab.rack.computer import Computer


class Answer(NamedTuple):
    code: int
    output: str


def translated(text: str, words: Mapping[str, str]) -> str:
    """Replace whole words, all at once."""
    choice = "|".join(map(re.escape, sorted(words, key=len, reverse=True)))
    return re.sub(rf"(?<!\w)(?:{choice})(?!\w)", lambda found: words[found[0]], text)


def run(machine, command: str, given: str) -> Answer:
    """Run a shell line on a node, a host or a computer of the rack. The output includes standard error."""
    script = f"printf %s {shlex.quote(given)} | sh -c {shlex.quote(command)} 2>&1"
    if isinstance(machine, Computer):
        output, _, code = machine.sh(f'cd /root; set +e; {script}; echo "=$?"').rpartition("=")
        return Answer(int(code), output)
    login = "cd /root"
    if isinstance(machine, Node):
        login = f"cd /tmp && PATH={Path(daemon_argv()[0]).parent}:$PATH"  # its /root is that of this machine
    done = machine.run(["sh", "-c", f"{login} && {script}"], check=False, timeout=BUILD_LIMIT_S)
    return Answer(done.returncode, done.stdout)


class Typist:
    """`machines` stand for n1, n2 ... of the pages, and for 192.0.2.1, 192.0.2.2 ... The list may change during the test.

    `words` maps further words of the pages to those of the lab. A wrong exit status fails the test at once. Wrong outputs
    fail it at the end of the `with` block, so that one run shows them all.
    """

    def __init__(self, machines: Sequence, words: Mapping[str, str] | None = None) -> None:
        self.machines = machines
        self.words = dict(words or {})
        self._wrong: list[str] = []

    def __enter__(self) -> "Typist":
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        assert failure or not self._wrong, "\n\n".join(self._wrong)

    def type(self, step: Step | str, *, on=None, given: str = "", code: int = 0) -> str:
        """Type a command once, and return its output with the names of the pages. `given` is its input.

        It runs on the machine `on`, else on the host of its prompt, else on n1.
        """
        if isinstance(step, str):
            step = Step("", step, [])
        return self._compare(step, self._ask(step, on, given), code)

    def repeat(self, step: Step, *, on=None, code: int = 0, limit_s: float = 60) -> str:
        """Like `type`, for a command that changes nothing: repeat it until it prints what the page shows."""
        answers = []

        def as_shown() -> bool:
            answer = self._ask(step, on, "")
            answers.append(answer)
            return answer.code == code and not manual.lacking(step.shown, answer.output)

        poll(as_shown, limit_s, 1)
        return self._compare(step, answers[-1], code)

    def play(self, page: str, heading: str, *, on=None) -> list[str]:
        """Type all commands of a section."""
        return [self.type(step, on=on) for step in manual.steps(page, heading)]

    def _lab_words(self) -> dict[str, str]:
        words = {}
        for number, machine in enumerate(self.machines, 1):
            words[f"n{number}"] = machine.name
            if isinstance(machine, Computer):
                words[f"192.0.2.{number}"] = machine.address()
            else:
                words[f"192.0.2.{number}"] = machine.address
                words["/srv/vms"] = SHARED
        return words | self.words

    def _ask(self, step: Step, on, given: str) -> Answer:
        machine = on or self.machines[int(step.host.removeprefix("n") or 1) - 1]
        words = self._lab_words()
        code, output = run(machine, translated(step.command, words), given)
        return Answer(code, translated(output, {lab: page for page, lab in words.items()}))

    def _compare(self, step: Step, answer: Answer, code: int) -> str:
        session = f"{step.host}# {step.command}\n{answer.output}"
        print(session, flush=True)
        assert answer.code == code, session
        if lacking := manual.lacking(step.shown, answer.output):
            self._wrong.append("\n".join([session, "The page also shows:", *lacking]))
        return answer.output
