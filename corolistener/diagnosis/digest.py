"""The lines about problems in a notification, and what the daemon gives the sending process to fall back on. Pure."""

from collections.abc import Iterator, Sequence

import msgspec

from corolistener.answers.diagnosis import Problem
from corolistener.diagnosis.causes import group_by_cause
from corolistener.diagnosis.debounce import Key, Lasting
from corolistener.history.memory import Findings
from corolistener.text import incident_text, render, vm_text
from corolistener.wire.notices import OPEN, OVER, PROBLEM, PROBLEM_OVER, Job


def with_fallback_text(job: Job, lasting: Lasting, incidents: Findings, names: dict[int, str], now: int) -> Job:
    """Return the job with what the daemon knows. On a busy host, the sending process may get no answer to its questions."""
    headline = ""
    lines: list[str] = []
    if job.topic in (OVER, OPEN):
        lines = list(_incident_headlines(job, incidents, names))
        headline = "; ".join(lines)
    elif job.topic in (PROBLEM, PROBLEM_OVER):
        lines = list(problem_key_lines(job.subjects, names))
        headline = subject_line(lasting.problems, job.subjects)
    problems = current_problem_lines(lasting.problems, f"{render.duration(now - lasting.looked_at)} ago")
    return msgspec.structs.replace(job, headline=headline, lines=tuple(lines), problems=tuple(problems))


def _incident_headlines(job: Job, incidents: Findings, names: dict[int, str]) -> Iterator[str]:
    end = "over" if job.topic == OVER else "ongoing"
    for name in job.subjects:
        incident = incidents.find_incident(name)
        if incident is not None and incident.failures:
            yield (
                f"incident {name}: "
                f"{incident_text.summarize_failures(incident.describe_failures(), names, incident.quorum_kept)}; {end}"
            )


def subject_line(found: list[Problem], keys: Sequence[str]) -> str:
    """Return the first of the problems with these keys, or ''. A cause and its consequences count as one."""
    firsts = []
    for group in group_by_cause(found):
        new = [each for each in (group.cause, *group.consequences) if str(Key.from_problem(each)) in keys]
        firsts += new[:1]
    if not firsts:
        return ""
    more = f" (and {len(firsts) - 1} more)" if len(firsts) > 1 else ""
    return f"{firsts[0]['level']}{more}: {firsts[0]['text']}"


def problem_key_lines(keys: Sequence[str], names: dict[int, str]) -> Iterator[str]:
    for key in sorted(map(Key.parse, keys)):
        name = vm_text.node_name(names, key.node)
        if not key.node:
            yield f"- {key.code}"
        elif key.subject == name:
            yield f"- {key.code}: {name}"
        else:
            yield f"- {key.code}: {key.subject} on {name}"


def current_problem_lines(found: list[Problem], when: str = "now") -> list[str]:
    """Return the lines about the current problems, which every notification has."""
    if not found:
        return []
    lines = [f"The problems {when}:"]
    for group in group_by_cause(found):
        first, *rest = group.text_lines()
        lines.append(f"{group.level}: {first}")
        lines += (f"    {line}" for line in rest)
    return lines
