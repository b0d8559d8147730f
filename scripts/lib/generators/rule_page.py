"""Generates docs/internals/rules.md from the paragraphs `Safety rule N, name: text` in the docstrings of modules."""

import ast
import re
from pathlib import Path
from typing import NamedTuple

from generators.settings_pages import Incomplete

TOP = Path(__file__).parents[3]
PAGE = TOP / "docs/internals/rules.md"
PARAGRAPH = re.compile(r"Safety rule (\d+), ([^:]+): (.+)")
UNUSED = 24
INTRODUCTION = f"""\
# The rules by number

`scripts/pages` generates this page from the docstrings of the modules that enforce the rules.

Each rule completes the [argument](safety.md), and prevents an error that real corosync, libvirt, QEMU or DRBD, or the
simulator, can produce. Comments in the code and the [sabotages](testing.md#sabotages) name rules by these numbers.
There is no rule {UNUSED}.

| word | meaning |
|---|---|
| core | The part of the daemon that decides, without any input or output of its own. |
| Hello | The message in which a daemon tells its state to the others, before they form a view. |
| public link | A node's [link to its clients](../reference/service.md#the-public-link), as opposed to the ring's. |
| bound | In xapi mode: the others may rely on this host's reset when it has no lease. |
| generation | Of a VM: a counter that rises whenever it must boot again. In xapi mode: the `GenerationUUID` of xhad.conf. |
"""


class Rule(NamedTuple):
    number: int
    name: str
    text: str
    file: str


def find_rules(top: Path) -> list[Rule]:
    """Return the rules in the package of a checkout, by number."""
    found = []
    for path in top.glob("corolistener/**/*.py"):
        source = path.read_text(encoding="utf-8")
        if "Safety rule" not in source:
            continue  # parsing all modules takes seconds
        for paragraph in (ast.get_docstring(ast.parse(source)) or "").split("\n\n"):
            if match := PARAGRAPH.fullmatch(" ".join(paragraph.split())):
                found.append(Rule(int(match[1]), match[2], match[3], str(path.relative_to(top))))
    return sorted(found, key=lambda rule: (rule.number, rule.file))


def check_numbers(rules: list[Rule]) -> None:
    """Raise Incomplete unless each number up to the highest, except UNUSED, has exactly one paragraph."""
    faults = []
    missing = []
    for number in range(1, max((rule.number for rule in rules), default=1) + 1):
        files = [rule.file for rule in rules if rule.number == number]
        if number == UNUSED:
            faults += [f"there is no rule {UNUSED}, but {file} has it" for file in files]
        elif not files:
            missing.append(str(number))
        elif len(files) > 1:
            faults.append(f"rule {number} is in {' and in '.join(files)}")
    if missing:
        faults.append(f"no module's docstring has a paragraph `Safety rule N, name: text` for {', '.join(missing)}")
    if faults:
        raise Incomplete("; ".join(faults))


def page(top: Path = TOP) -> str:
    """Return the text of the page. Raises Incomplete."""
    rules = find_rules(top)
    check_numbers(rules)
    parts = [INTRODUCTION]
    for rule in rules:
        name = rule.name[0].upper() + rule.name[1:]
        parts.append(f"## Rule {rule.number}\n\n**{name}.** {rule.text}\n\nIn `{rule.file}`.\n")
    return "\n".join(parts)
