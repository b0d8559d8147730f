"""Checks a parsed corosync.conf for settings that corosync 3 rejects or ignores, or that prevent corolistener from working.

An error means that corosync does not start or never becomes quorate, or that corolistener cannot work. A warning marks a
setting that is ignored or probably a mistake. An info is only a hint. The rules come from exec/totemconfig.c, logconfig.c and
votequorum.c of corosync 3.1.7. `corosync -t` checks only the rules of the first two files.
"""

from collections import Counter
from collections.abc import Iterator

from corolistener.coroconf.accept import misplaced, refusals
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.lines import remark
from corolistener.coroconf.problems import Problem, Severity, error, line_of, number, warning
from corolistener.coroconf.tree import Document, Section, encoded
from corolistener.coroconf.validate_claims import claim_problems
from corolistener.coroconf.validate_logging import logging_problems
from corolistener.coroconf.validate_nodes import node_problems
from corolistener.coroconf.validate_totem import totem_problems
from corolistener.coroconf.validate_words import word_problems
from corolistener.errors import ConfigError

KNOWN = frozenset(("totem", "quorum", "nodelist", "logging", "uidgid", "system", "resources", "nozzle"))
OURS = frozenset(("ihttpd",))
"""For programs: the top-level sections of corosync 3, and those of corolistener. The checks use validate_words.KNOWN."""
PROVIDER = "corosync_votequorum"


def problems(document: Document) -> list[Problem]:
    """Return all problems of the file, sorted by line and then by code. Line 0 means that a problem concerns the whole file."""
    found = [
        *(error(refusal.line, "refused-value", refusal.why) for refusal in refusals(document)),
        *totem_problems(document),
        *node_problems(document),
        *_quorum_problems(document),
        *logging_problems(document),
        *_key_and_section_problems(document),
    ]
    found += _unreadable_fact_problems(document, found)
    found += _comment_in_value_problems(document, found)
    return sorted(set(found), key=lambda problem: (problem.line, problem.code, problem.text))


def new_errors(old: Document, new: Document) -> list[Problem]:
    """Return the errors in `new` that are of a kind (code) that is more frequent in `new` than in `old`.

    Callers use this function to reject a change that adds errors, but to tolerate errors that the file already had.
    """
    before = Counter(problem.code for problem in problems(old) if problem.severity is Severity.ERROR)
    now = [problem for problem in problems(new) if problem.severity is Severity.ERROR]
    counts = Counter(problem.code for problem in now)
    return [problem for problem in now if counts[problem.code] > before[problem.code]]


def _unreadable_fact_problems(document: Document, found: list[Problem]) -> Iterator[Problem]:
    """If `read_facts` fails on the file, report its error. Skip the error if `found` already has one for the same line."""
    try:
        read_facts(document)
    except ConfigError as refused:
        if not any(problem.line == refused.line and problem.severity is Severity.ERROR for problem in found):
            yield error(refused.line, "not-understood", refused.why)


def _comment_in_value_problems(document: Document, found: list[Problem]) -> Iterator[Problem]:
    """Warn about comments and quotes that corosync reads as part of a value. Hints already in `found` are not repeated."""
    told = {(problem.line, problem.text.rpartition("; ")[2]) for problem in found}
    for entry in document.entries():
        why = remark(encoded(entry.value)).removeprefix("; ")
        if why and (entry.line, why) not in told:
            yield warning(entry.line, "remark", f"the value is {entry.value!r}: {why}")


def _quorum_problems(document: Document) -> Iterator[Problem]:
    provider = document.entry("quorum.provider")
    if provider is None:
        sections = document.sections("quorum")
        line = sections[-1].line if sections else 0
        yield error(line, "quorum-provider", f"quorum.provider is missing: without {PROVIDER} there is no quorum")
    elif provider.value != PROVIDER:
        yield error(provider.line, "quorum-provider", f"the only quorum.provider that corosync supports is {PROVIDER}")
    yield from claim_problems(document)
    if document.get("quorum.device.model"):
        yield from _quorum_device_problems(document)
    elif number(document, "quorum.two_node") and number(document, "quorum.auto_tie_breaker"):
        line = line_of(document, "quorum.two_node")
        yield warning(line, "two-node", "corosync ignores two_node if auto_tie_breaker is set")


def _quorum_device_problems(document: Document) -> Iterator[Problem]:
    """Report votequorum options that conflict with a quorum device, such as expected_votes without quorum.device.votes."""
    for key in ("two_node", "last_man_standing", "auto_tie_breaker", "allow_downscale"):
        if number(document, f"quorum.{key}"):
            line = line_of(document, f"quorum.{key}")
            yield error(line, "quorum-device", f"corosync does not start with {key} and a quorum device")
    expected = number(document, "quorum.expected_votes")
    votes = number(document, "quorum.device.votes")
    if expected and document.get("quorum.device.votes") is None:
        line = line_of(document, "quorum.device.model")
        yield error(line, "quorum-device", "expected_votes is set, so quorum.device.votes must be set too")
    elif votes and 0 < expected < votes + 2:
        why = f"expected_votes of {expected} leaves fewer than two votes in addition to the quorum device's {votes}"
        yield error(line_of(document, "quorum.device.votes"), "quorum-device", why)


def _key_and_section_problems(document: Document) -> Iterator[Problem]:
    yield from word_problems(document)
    for entry in misplaced(document):
        yield warning(entry.line, "misplaced-key", f"corosync reads {entry.path} only inside its own section")
    for item in (document.root, *document.root.walk()):
        if isinstance(item, Section):
            yield from _repeated_key_problems(item)


def _repeated_key_problems(section: Section) -> Iterator[Problem]:
    if section.path in ("uidgid", "totem.interface.member"):  # these may repeat a key
        return
    last = {entry.key: entry for entry in section.entries}
    for entry in section.entries:
        if entry is not last[entry.key]:
            yield warning(entry.line, "repeated-key", f"{entry.key} is given again in line {last[entry.key].line}")
