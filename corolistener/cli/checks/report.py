"""Passes the findings about this machine to its daemon, so that every view of the cluster shows them."""

import os
from collections import Counter
from collections.abc import Sequence

import msgspec

from corolistener.answers.changes import Checked
from corolistener.cli.checks.findings import ERROR, UNCHECKED, Finding, run_with_timeout
from corolistener.cli.checks.time_limits import local_timeout_s
from corolistener.client import connect_admin
from corolistener.core.model import findings
from corolistener.core.model.findings import NodeFinding
from corolistener.errors import CorolistenerError
from corolistener.ids import NodeId
from corolistener.settings import last_good, schema
from corolistener.wire.control.arguments import replace_control_characters
from corolistener.wire.control.self_check import CheckReport


def from_findings(found: Sequence[Finding], config: str | None) -> CheckReport:
    """Return the errors, and the warnings that have a code."""
    wrong = (each for each in found if each.local and (each.code or each.level == ERROR))
    distinct = list({each.key: each for each in map(_to_node_finding, wrong)}.values())
    rest = distinct[findings.MOST :]
    blocking = {each.code for each in rest if each.blocks}
    counts = Counter(each.code for each in rest)
    sums = [NodeFinding(code, "others", f"{count} more of this kind", code in blocking) for code, count in counts.items()]
    complete = all(each.topic != UNCHECKED for each in found)
    return CheckReport(os.path.abspath(config or schema.PATH), (*distinct[: findings.MOST], *sums), complete)


def _to_node_finding(finding: Finding) -> NodeFinding:
    subject = finding.vm or finding.path or finding.topic
    if finding.fenced:
        subject = f"{subject} {finding.fenced}"
    text = f"{finding.path or finding.topic}: {finding.text}"
    # QEMU's VMs fail over without the hook, and while /run has a little room.
    harmless = finding.code in (findings.HOOK, findings.RUN_FULL) and finding.level != ERROR
    blocks = bool(finding.code) and not harmless and finding.code != findings.MIRROR_FULL  # the other copy is as full
    return NodeFinding(
        finding.code or findings.OTHER,
        _shorten_to_one_line(subject),
        _shorten_to_one_line(text),
        blocks,
        finding.vm,
        NodeId(finding.fenced),
    )


def _shorten_to_one_line(text: str) -> str:
    return replace_control_characters(text).encode()[: findings.TEXT_MOST].decode(errors="ignore")


def send_to_daemon(found: Sequence[Finding], config: str | None) -> bool:
    """Return whether the daemon has changed its report. It may not run, be older, or refuse this user."""
    try:
        with connect_admin(
            run_with_timeout("the settings", lambda: last_good.run_directory(config)), local_timeout_s()
        ) as daemon:
            answer: Checked = daemon.request("checked", msgspec.to_builtins(from_findings(found, config)))
    except (CorolistenerError, TimeoutError):
        return False
    return answer["changed"]
