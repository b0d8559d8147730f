"""Tests `check` for votes, corosync vulnerabilities, host names that depend on DNS, and clock skew between nodes."""

import gzip
import socket
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from corolistener.answers.vms import Endurance
from corolistener.cli.checks import outages, ring
from corolistener.cli.checks.findings import Finding, Found, Ring, Votes
from corolistener.core.model.config import ConfigId, Timing
from corolistener.effects.peer.pull import Answered, Pulled, PullResult
from corolistener.ids import NodeId
from corolistener.settings.schema import Agent, Settings

from .test_check import CONF, found

DEBIAN = (
    "corosync (3.1.7-1+deb12u2) bookworm-security; urgency=high\n\n  * CVE-2026-35091\n  * CVE-2026-35092\n  * CVE-2025-30472\n"
)
FAULTS = "CVE-2025-30472, CVE-2026-35091, CVE-2026-35092"


def said(findings: object) -> list[tuple[str, str]]:
    return [(finding.level, finding.text) for finding in findings]  # type: ignore[attr-defined]


@pytest.mark.parametrize(
    ("votes", "level", "word"),
    [
        (Votes(True, 3, 2), "ok", "3 votes are present, 2 are needed"),
        (Votes(True, 2, 2), "warning", "if one more node is lost, everything stops"),
        (Votes(True, 1, 1), "ok", "1 votes"),
        (Votes(False, 1, 2), "error", "this node has no quorum: what follows is what it last knew"),
        (Votes(False, 3, 4), "error", "3 votes are present, 4 are needed"),
    ],
)
def test_quorum(votes: Votes, level: str, word: str) -> None:
    there = found(cmap={})
    [(got, text)] = said(ring.check_quorum(type(there)(there.settings, there.document, there.facts, Ring({}, votes))))
    assert (got, word in text) == (level, True)


def test_without_an_answer_nothing_is_said_of_quorum() -> None:
    assert said(ring.check_quorum(found())) == said(ring.check_quorum(found(cmap={}))) == []


@pytest.mark.parametrize(
    ("version", "changes", "authentic", "level", "word"),
    [
        ((3, 1, 7), DEBIAN, False, "ok", "3.1.7"),
        ((3, 1, 7), "", False, "error", f"{FAULTS}, so any host"),
        ((3, 1, 7), "", True, "warning", "a node with the ring's key"),
        ((3, 1, 10), "", False, "error", "CVE-2026-35091, CVE-2026-35092, so"),
        ((3, 1, 10), "CVE-2026-35092", False, "error", "CVE-2026-35091, so"),
        ((3, 2, 0), "", False, "ok", "3.2.0"),
        ((4, 0, 0), "", False, "ok", "4.0.0"),
        ((3, 1, 2), DEBIAN, True, "error", "3.1.3 is the oldest that works"),
        ((2, 4, 6), DEBIAN, True, "error", "too old"),
    ],
)
def test_the_version_of_corosync(version: Any, changes: str, authentic: bool, level: str, word: str) -> None:
    finding = ring._version_finding(version, changes, authentic)
    assert (finding.level, word in finding.text) == (level, True), finding.text


def test_the_corosync_that_is_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "corosync").write_text("#!/bin/sh\necho \"Corosync Cluster Engine, version '3.1.7'\"\n")
    (tmp_path / "corosync").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(ring, "CHANGES", tmp_path / "changes.gz")
    (tmp_path / "changes.gz").write_bytes(gzip.compress(DEBIAN.encode()))
    assert [level for level, _ in said(ring.check_corosync_version(found()))] == ["ok"]
    (tmp_path / "changes.gz").write_bytes(b"no gzip")
    assert [level for level, _ in said(ring.check_corosync_version(found()))] == ["error"]
    (tmp_path / "corosync").write_text("#!/bin/sh\nexec sleep 60\n")
    monkeypatch.setattr(ring, "local_timeout_s", lambda: 0.1)
    with pytest.raises(subprocess.TimeoutExpired):
        said(ring.check_corosync_version(found()))


def test_names_that_only_a_name_server_knows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def getaddrinfo(name: str, *_: Any, **__: Any) -> list[tuple[Any, ...]]:
        if name.startswith("lost"):
            raise socket.gaierror(socket.EAI_AGAIN, "no name server")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("192.0.2.1", 0))]

    def told(*agents: Agent) -> list[str]:
        return [text for _, text in said(ring.check_name_resolution(found(Settings(agents=agents), conf=conf)))]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(ring, "HOSTS", tmp_path / "hosts")
    conf = CONF.replace("127.0.0.1", "here").replace("203.0.113.4", "far")
    (tmp_path / "hosts").write_text("192.0.2.1 here.example here # far\n")
    [text] = told()
    assert text.startswith("DNS is needed to resolve far: during a DNS outage, corosync cannot start")
    conf = conf.replace("203.0.113.8", "lost")
    [text] = told()
    assert text.startswith("lost cannot be resolved now, so corosync cannot start")
    (tmp_path / "hosts").write_text("192.0.2.1 here far lost ilo-b\n")
    options = (("ip", "ilo-{name}"), ("passwd", "far.example"))
    [text] = told(Agent(("b", 8), "/bin/true", options), Agent((2,), "/bin/true", (("ip", "10.0.0.1"),)))
    assert text.startswith("DNS is needed to resolve ilo-c: during a DNS outage, their nodes cannot be fenced")


def test_other_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    """`check` reports clock skew, and a node that uses a different key."""

    def answered(node: int, ahead_s: float) -> Answered:
        return Answered(f"10.0.0.{node}", NodeId(node), ConfigId(3, "a"), b"", None, (), ahead_s)

    def told(*answers: Answered, failures: tuple[tuple[str, str], ...] = ()) -> list[Finding]:
        result = PullResult(Pulled.CURRENT, ConfigId(3, "a"), answers, failures)
        monkeypatch.setattr(ring, "query_other_nodes", lambda _: result)
        joined = {f"runtime.members.{node}.{key}": value for node in (2, 4, 8) for key, value in (("status", "joined"),)}
        return list(ring.check_other_nodes(found(cmap=joined)))

    assert [str(each) for each in told(answered(4, 0.0), answered(8, -1.5))] == [
        "ok       clock: in sync with the nodes that responded: b, c"
    ]
    fast, slow = told(answered(4, 3600.4), answered(8, -7.2))
    assert fast.text.startswith("the clock of b is 3600 s ahead of this one")
    assert slow.text.startswith("the clock of c is 7 s behind this one")
    assert {fast.level, slow.level} == {"warning"}
    why = "refused: the question was not made with this node's key"
    [refused] = told(failures=(("10.0.0.4", why), ("10.0.0.8", "Connection refused")))
    assert (refused.level, refused.topic, why in refused.text) == ("warning", "key", True)


@pytest.mark.parametrize("two_node", [True, False])
def test_a_pair_with_agents_is_told_which_outage_it_does_not_survive(two_node):
    figures = Endurance(network_ms=None, with_storage_ms=None, failover_ms=None, agents=True, lock_ms=0, releases=False)
    facts = SimpleNamespace(two_node=two_node, nodes=(1, 2), qdevice=False)
    there = Found(Settings(), None, facts, None, {"failover": {"endurance": figures}})
    notes = [each.text for each in outages.endurance_findings(there, Timing()) if each.level == "note"]
    assert notes == [outages.PAIR] * two_node
