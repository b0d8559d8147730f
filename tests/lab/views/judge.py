"""Reads the views' text as a user would, and compares each claim with the machines, and with the other views.

It knows claims by their words, so a reworded verdict may need a new pattern here. Mirrors are not covered.
"""

import re
from collections.abc import Iterator

from corolistener.text import render
from lab.views.asking import Answer, Machines
from lab.views.troubles import TROUBLES, Truth

OVERVIEWS = ("status", "top --once", "page /")
ALL_IS_WELL = r"All is well"
ALL_WOULD_FAIL_OVER = r"the loss of any node$|any one node may fail|all VMs would fit|^yes: the VMs survive"
NO_QUORUM = r"NO quorum|node has no quorum|without a quorum"
NO_PLAN = r"nothing can be planned"
FALSE_CAUSES = {
    r"its settings|\[vms\] uri": (),
    r"Traceback|\bNone\b": (),
    r"is unreachable|is not here|not a member": ("dead_host",),
    r"[Bb]ring (n\d|it)\b[^;]* back": ("dead_host",),
    r"libvirt\w* (on n\d )?(does not answer|hangs)|hypervisor does not answer": ("libvirtd",),
    r"has FAILED|heartbeat disk: (?!its heartbeat moves)": ("share", "dead_host"),
    r"does not reach the network": ("bridge",),
    r"in maintenance": ("maintenance",),
    r"^ +(- |consequences ).*(not protected|cannot fail over)": (),
    r"\[vms-(pinned|unprotected)\]": ("local_",),
    r"run `corolistener settings restart`": (),
}
"""Each pattern, with the beginnings of the names of the troubles in which a view may show it."""
CONDITIONS = (*render.WITHOUT_GAP.values(), "after that repair")


def find_contradictions(trouble: str, machines: Machines, answers: list[Answer]) -> list[str]:
    """Return a line for each claim that is false, and for each fact that a view must tell and does not."""
    found = []
    for answer in answers:
        found += [f"{answer.node}# {answer.question}: {each}" for each in judge_answer(trouble, machines, answer)]
    for node in sorted(machines.on):
        found += _disagreements(node, {each.question: each.text for each in answers if each.node == node})
    verdicts = {_find(r"\A[^:,]+", each.text) for each in answers if each.question == "status"}
    if len(verdicts) > 1:
        found.append(f"status: the nodes' verdicts differ: {sorted(verdicts)}")
    return found


def judge_answer(trouble: str, machines: Machines, answer: Answer) -> list[str]:
    """Return what is wrong with one answer."""
    complaints = list(_false_causes(trouble, answer))
    for rule in (_health, _cause, _quorum, _places, _tolerance, _forecast):
        complaints += rule(TROUBLES[trouble].truth, machines, answer)
    return complaints


def _find(pattern: str, text: str) -> str:
    """Return the first match, or ''."""
    found = re.search(pattern, text, re.MULTILINE)
    return found[0] if found else ""


def _false_causes(trouble: str, answer: Answer) -> Iterator[str]:
    for pattern, troubles in FALSE_CAUSES.items():
        if not trouble.startswith(troubles) and (said := _find(pattern, answer.text)):
            yield f"says {said!r}"


def _health(truth: Truth, machines: Machines, answer: Answer) -> Iterator[str]:
    well = bool(_find(ALL_IS_WELL, answer.text))
    if well and truth.cause:
        yield "says that all is well"
    if not well and not truth.cause and answer.question in OVERVIEWS:
        yield "does not say that all is well"
    if answer.question == "check" and answer.code and not truth.cause:
        yield "fails on a healthy cluster"


def _cause(truth: Truth, machines: Machines, answer: Answer) -> Iterator[str]:
    must = [*OVERVIEWS, "check"]
    if truth.of_node:
        must.append("why node")
    if truth.of_vm:
        must += ["why vm", "vm show"]
    if answer.question.startswith(tuple(must)) and "?" not in answer.question and not _find(truth.cause or ".", answer.text):
        yield f"does not name the cause ({truth.cause})"


def _quorum(truth: Truth, machines: Machines, answer: Answer) -> Iterator[str]:
    denied = _find(NO_QUORUM, answer.text)
    if denied and answer.node in machines.quorate:
        yield f"says {denied!r}, but corosync has the quorum"
    if not denied and answer.node not in machines.quorate and answer.question in OVERVIEWS:
        yield "does not say that the quorum is lost"


def _places(truth: Truth, machines: Machines, answer: Answer) -> Iterator[str]:
    """A VM that is said to run has its QEMU there. A VM with a QEMU is not said to be down."""
    text = answer.text
    if shown := re.search(r"^name: +(\w+)\nnode: +(n\d).*\nstate: +([\w-]+)", text, re.MULTILINE):
        text += f"\n{shown[1]} is {shown[3]} on {shown[2]}"
    for vm, node in re.findall(r"\b(\w+) is running on (n\d)", text):
        if machines.hosts.get(vm) != node:
            yield f"says that {vm} runs on {node}"
    for vm in re.findall(r"\b(\w+) (?:on n\d )?is (?:down|off|lost)\b", text):
        if vm in machines.hosts:
            yield f"says that {vm} does not run"
    if answer.question in OVERVIEWS and (count := _find(r"\b\d+(?= running)|(?<=VMs running\n)\d+", text)):
        running = len(machines.hosts.keys() - (truth.unprotected if answer.question.startswith("top") else set()))
        if int(count) > running or (int(count) < running and not _find(r"doubt|suspended", text)):
            yield f"counts {count} running VMs, but {running} run"


def _tolerance(truth: Truth, machines: Machines, answer: Answer) -> Iterator[str]:
    """Only if every running VM would fail over may a view say without reservation that a host can be lost."""
    left_out = sorted(machines.hosts.keys() - truth.fails_over)
    promised = _find(ALL_WOULD_FAIL_OVER, answer.text)
    if promised and left_out:
        yield f"says {promised!r}, but {left_out} would not fail over"
    if not promised and not truth.cause and answer.question in (*OVERVIEWS, "plan --any 1"):
        yield "does not say that a host can be lost"
    if answer.question == "plan --any 1" and answer.code == 0:
        yield from (f"says yes, and nothing of {vm}" for vm in left_out if not _find(rf"\b{vm}\b", answer.text))
    if answer.question.startswith("why vm") and truth.vm in machines.hosts:
        would_start = bool(_find(r"it would start on n\d(?!.*\nbut )", answer.text))
        if would_start != (truth.vm in truth.fails_over) and not _admits_doubt(truth, answer):
            yield f"is wrong about the failover of {truth.vm}"


def _forecast(truth: Truth, machines: Machines, answer: Answer) -> Iterator[str]:
    """A forecast promises exactly the VMs that would go, and names each other VM of that host."""
    asked = re.search(r"(lose.|drain )(n\d)", answer.question)
    if not asked or asked[2] not in machines.on:
        return
    there = machines.vms_on(asked[2])
    would_go = there & (truth.moves if asked[1] == "drain " else truth.fails_over)
    promised = set(re.findall(r"^(\w+) +n\d +n\d ", answer.text, re.MULTILINE))
    if reserved := _find(rf"({'|'.join(CONDITIONS)}).*, \d+ of", answer.text):
        promised = set()
    if promised != would_go and not _admits_doubt(truth, answer):
        yield f"promises {sorted(promised)}, but {sorted(would_go)} would go"
    if there and (said := _find(r"no VM runs there|nothing would happen|No VM would be affected", answer.text)):
        yield f"says {said!r}, but {sorted(there)} run there"
    if there != would_go and (said := _find(r"Every VM would", answer.text)):
        yield f"says {said!r}"
    if (total := _find(r"(?<= of )\d+(?= VMs? would)", answer.text)) and int(total) < len(there):
        yield f"counts {total} VMs, but {sorted(there)} run there"
    if answer.code == 0 and (reserved or there - would_go - truth.unprotected):
        yield "exits with 0"
    if not _find(NO_PLAN, answer.text):
        yield from (f"says nothing of {vm}" for vm in there - would_go if not _find(rf"\b{vm}\b", answer.text))


def _admits_doubt(truth: Truth, answer: Answer) -> bool:
    """Return whether the answer comes from a node that cannot know, and says so."""
    return answer.node in truth.blind and "might not" in answer.text


def _disagreements(node: str, texts: dict[str, str]) -> Iterator[str]:
    """`status`, `check`, `top` and the page of one node report the same problems."""
    headline = _find(r"\A(All is well|No fault.*)|(?<=: )[^;\n]+", texts["status"])
    for question in OVERVIEWS:
        if headline not in texts[question]:
            yield f"{node}: {question} lacks the verdict of status: {headline}"
    codes = {each: set(re.findall(r" \[([a-z-]+)\]$", texts[each], re.MULTILINE)) for each in ("status", "check")}
    own_error = _find(rf"(?<={node} fails its check: ).*(?= \[check-failed\])", texts["status"])
    if own_error and own_error in texts["check"]:  # `check` finds it again by itself, and prints it without a code
        codes["check"].add("check-failed")
    if codes["status"] != codes["check"]:
        yield f"{node}: the problems of status and check differ: {sorted(codes['status'] ^ codes['check'])}"
    for code in re.findall(r"^(?:error|warning|note):.* \[([a-z-]+)\]$", texts["status"], re.MULTILINE):
        if code not in texts["top --once"]:
            yield f"{node}: top lacks the problem {code} of status"
