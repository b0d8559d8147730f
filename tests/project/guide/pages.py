"""Collects the commands of the guide: those of its blocks, and those in sentences and tables."""

import contextlib
import io
import re
import shlex
from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

from lab import manual

from corolistener.cli import verbs

PROGRAM = "corolistener"


class Command(NamedTuple):
    """A command with the name of its page. `host` and `shown` are those of a console block, and otherwise empty."""

    page: str
    host: str
    line: str
    shown: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.page}: {self.host}# {self.line}"

    def matches(self, pattern: str) -> bool:
        """Search `PAGE: HOST# LINE`, followed by the shown lines. `$` is the end of a line, and `.` also matches that."""
        return bool(re.search(pattern, "\n".join([str(self), *self.shown]), re.MULTILINE | re.DOTALL))


@cache
def commands() -> list[Command]:
    """Return each command once."""
    found = []
    for page in sorted(manual.TOP.glob("docs/guide/*.md")):
        text = page.read_text(encoding="utf-8")
        found += [Command(page.stem, step.host, step.command, tuple(step.shown)) for step in manual.steps_in(text)]
        lines = [*_first_lines_of_scripts(text), *_in_sentences(manual.prose(page))]
        found += [Command(page.stem, "", line, ()) for line in lines]
    return list(dict.fromkeys(found))


def _first_lines_of_scripts(text: str) -> Iterator[str]:
    """Yield the lines of `sh` blocks. A whole script is played as one command, so its first line stands for it."""
    for block in re.findall(r"(?ms)^```sh\n(.*?)^```$", text):
        lines = [line.partition(" # ")[0].strip() for line in block.splitlines()]
        if block.startswith("#!"):
            yield lines[0]
        else:
            yield from filter(None, lines)


def _in_sentences(prose: str) -> Iterator[str]:
    """Yield the complete commands in backticks. One with arguments may lack the program's name, as in `why master`."""
    for quoted in re.findall(r"`([^`]+)`", prose):
        words = quoted.split()
        if len(words) < 2:
            continue
        line = " ".join(words).removeprefix(f"{PROGRAM} ")
        if _is_complete(line):
            yield f"{PROGRAM} {line}"


def _is_complete(line: str) -> bool:
    """Return whether these arguments make a command. `mirror create` only names one, and test_docs checks such names."""
    if line.split()[0] not in verbs.VERBS:
        return False
    verb, *words = shlex.split(fill_in(line))
    verb, words = verbs.resolve_fence_agent_verb(verb, words)
    try:
        with contextlib.redirect_stderr(io.StringIO()):
            verbs.parser_of(verb).parse_all(words)
    except SystemExit:
        return False
    return True


def fill_in(line: str) -> str:
    """Replace the placeholders of a command."""
    for placeholder, value in {"NODE": "n2", "NAME": "web", "NUMBER": "1", "ADDRESS": "192.0.2.12"}.items():
        line = line.replace(placeholder, value)
    return line
