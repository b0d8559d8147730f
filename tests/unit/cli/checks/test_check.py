"""Tests which problems `check` treats as errors, and that it reports all of them."""

import json
import os
import socket
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from corolistener.cli.checks import check, ring
from corolistener.cli.checks import fencing as check_fencing
from corolistener.cli.checks import vms as check_vms
from corolistener.cli.checks.findings import Finding, Found, Ring
from corolistener.core.model.config import CloudAddress, ProofKind
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.corosync.errors import LibraryUnavailable
from corolistener.settings.schema import Agent, Cluster, Disk, Fencing, Locks, Paths, Service, Settings, Vms
from unit.cli.conftest import Type
from unit.daemon.serving import Told

CONF = """\
totem {
	version: 2
	config_version: 3
	cluster_name: VMmanager
	token: 1000
}
quorum {
	provider: corosync_votequorum
}
nodelist {
	node {
		ring0_addr: 127.0.0.1
		nodeid: 2
		name: a
		prio: 99
	}
	node {
		ring0_addr: 203.0.113.4
		nodeid: 4
		name: b
	}
	node {
		ring0_addr: 203.0.113.8
		nodeid: 8
		name: c
	}
}
"""


def members(*versions: int) -> dict[str, object]:
    values: dict[str, object] = {"totem.cluster_name": "VMmanager"}
    for node, version in enumerate(versions, 1):
        values |= {f"runtime.members.{node}.status": "joined", f"runtime.members.{node}.config_version": version}
    return values


def found(settings: Settings | None = None, cmap: dict[str, object] | None = None, conf: str = CONF) -> Found:
    """Build the input for a check. `cmap` holds corosync's cmap values, or None if corosync does not respond."""
    document = parse(conf.encode())
    return Found(settings or Settings(), document, read_facts(document), None if cmap is None else Ring(cmap))


def levels(findings: object) -> list[str]:
    return [finding.level for finding in findings]  # type: ignore[attr-defined]


def test_bad_settings_are_all_said_and_exit_1(typed: Type, root: Path) -> None:
    (root / "corolistener.toml").write_text("[cloud]\nip = 3\nmask = 99.5\n[clod]\n")
    got = typed("check")
    assert got.status == 1
    assert [line.split(": ")[0] for line in got.out.splitlines()] == ["error    settings"] * 3 + ["warning  settings"]
    assert ":2: cloud.ip" in got.out
    assert ":3: cloud.mask" in got.out


def test_json_has_the_same_lines(typed: Type, root: Path) -> None:
    (root / "corolistener.toml").write_text("[cloud]\nip = 3\n")
    facts = json.loads(typed("check", "--json").out)
    assert facts[0]["level"] == "error"
    assert (facts[0]["topic"], facts[0]["line"]) == ("settings", 2)


def test_corosync_conf_is_judged_line_by_line(typed: Type, root: Path) -> None:
    """The file contains lines from the original wiki sample that corosync 3 rejects or ignores."""
    (root / "corosync.conf").write_text(
        "totem {\n\tinterface {\n\t\tbindnetaddr: 10.0.0.1\n\t}\n}\n" + CONF[CONF.index("nodelist") :]
    )
    out = typed("check").out
    assert f"error    corosync.conf: {root}/corosync.conf:1: " in out
    assert "quorum.provider is missing" in out
    assert f"{root}/corosync.conf:3: " in out


def test_a_corosync_conf_that_does_not_parse(typed: Type, root: Path) -> None:
    (root / "corosync.conf").write_text("totem {\n")
    got = typed("check")
    assert got.status == 1
    assert f"error    corosync.conf: {root}/corosync.conf:" in got.out


def test_everything_is_looked_at_even_without_corosync(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def ask() -> Ring:
        raise LibraryUnavailable("cmap_initialize", 2)

    monkeypatch.setattr(ring, "query_corosync", ask)
    (root / "corosync.conf").write_text(CONF)
    got = typed("check")
    topics = {line[9:].split(":")[0] for line in got.out.splitlines()}
    expected = {"settings", "corosync.conf", "corosync", "node", "lease", "service", "locks", "key", "drop-in", "clock"}
    assert expected <= topics
    assert "timers of corosync.conf" in got.out
    assert got.status == 1


def test_this_node_is_found_by_its_address() -> None:
    [finding] = check._check_node_identity(found())
    assert str(finding) == "ok       node: this is a, id 2, 127.0.0.1, priority 99"
    [finding] = check._check_node_identity(found(conf=CONF.replace("127.0.0.1", "203.0.113.2")))
    assert finding.level == "error"
    assert "(203.0.113.2, 203.0.113.4, 203.0.113.8)" in finding.text


def test_corosync_may_not_run_as_another_node() -> None:
    assert levels(check._check_node_identity(found(cmap={"runtime.votequorum.this_node_id": 4}))) == ["ok", "error"]
    assert levels(check._check_node_identity(found(cmap={"runtime.votequorum.this_node_id": 2}))) == ["ok"]


def test_corosync_may_run_another_cluster() -> None:
    said = list(check._check_node_identity(found(cmap={"totem.cluster_name": "debian"})))
    assert levels(said) == ["ok", "error"]
    assert said[1].text == "corosync runs cluster debian, the file says VMmanager: systemctl restart corosync"
    assert levels(check._check_node_identity(found(cmap={"totem.cluster_name": "VMmanager"}))) == ["ok"]


@pytest.mark.parametrize(("cmap", "level"), [(members(3, 3, 3), "ok"), (members(3, 3, 2), "error"), (members(4, 4), "warning")])
def test_all_nodes_run_with_the_version_of_the_file(cmap: dict[str, object], level: str) -> None:
    assert levels(ring.check_config_versions(found(cmap=cmap))) == [level]


def test_who_has_left_does_not_count() -> None:
    cmap = members(3, 2)
    cmap["runtime.members.2.status"] = "left"
    assert levels(ring.check_config_versions(found(cmap=cmap))) == ["ok"]


def test_the_sums_with_corosyncs_timers() -> None:
    cmap = {"runtime.config.totem.token": 1650, "runtime.config.totem.consensus": 1980}
    texts = [finding.text for finding in ring.check_lease_times(found(cmap=cmap))]
    assert texts[0].startswith("5130 ms (token 1650 + consensus 1980 + 2 * heartbeat 500 + 500, timers of corosync)")
    assert "within 7130 ms" in texts[1]
    assert "within 16130 ms" in texts[2]


def test_the_sums_with_the_files_timers() -> None:
    assert next(ring.check_lease_times(found())).text.startswith("5130 ms (token 1650 + consensus 1980")


def test_the_lease_includes_the_wait_for_a_quorum_device() -> None:
    cmap = {"runtime.config.totem.token": 1650, "runtime.config.totem.consensus": 1980, "quorum.device.model": "net"}
    lease = next(ring.check_lease_times(found(cmap=cmap | {"quorum.device.sync_timeout": 4000})))
    assert lease.text.startswith("9130 ms (token 1650 + consensus 1980 + sync_timeout 4000")


def test_the_daemons_lease_replaces_the_sum() -> None:
    lease, stop, _ = ring.check_lease_times(replace(found(), status={"lease": {"duration_ms": 9000}}))
    assert (lease.text, "within 11000 ms" in stop.text) == ("9000 ms, at least 5130", True)


SHARE = Settings(vms=Vms(uri="qemu:///system", shared_storage=("/srv/vms",)))
AGENT = Agent((1,), "fence_ipmilan")


@pytest.mark.parametrize(
    ("changes", "network", "both", "failover"),
    [
        ({}, "up to 10 s", "up to 6.5 s", "after 19.7 s"),
        ({"fencing": Fencing(watchdog_timeout_ms=120_000)}, "up to 120 s", "up to 116.5 s", "after 129.7 s"),
        ({"fencing": Fencing(proofs=(ProofKind.SUSPEND,))}, "up to 0 s", "up to 0 s", "after 11.7 s"),
        ({"agents": (AGENT,)}, "up to 597 s", "up to 6.5 s", "off, or else after 19.7 s"),
        ({"disk": Disk("/dev/sdx")}, "any length", "up to 6.5 s", "after 19.7 s"),
        ({"vms": Vms(uri="qemu:///system", shared_storage=("rbd",))}, "any length", "up to 6.5 s", "after 19.7 s"),
        ({"fencing": Fencing(watchdog="off")}, "any length", "any length", "an operator confirms"),
        ({"fencing": Fencing(proofs=(ProofKind.AGENT,)), "agents": (AGENT,)}, "any length", "any length", "switched it off"),
    ],
)
def test_the_outage_that_vms_survive_and_the_failover(changes: dict[str, Any], network: str, both: str, failover: str) -> None:
    findings = ring.check_lease_times(found(replace(SHARE, paths=Paths(run="/nonexistent"), **changes)))
    texts = [each.text for each in findings if each.topic == "outage"]
    if both != "any length":
        assert "internal snapshot" in texts.pop(1)
    survived, restarted, *exception = texts
    assert f"of the network of {network}, and of network and storage together of {both} (" in survived
    assert f"{failover} (by this node's settings)" in restarted
    assert bool(exception) == (network != "any length" and "agents" not in changes)


def test_a_node_without_vms_says_nothing_about_outages() -> None:
    assert "outage" not in [each.topic for each in ring.check_lease_times(found(Settings()))]


def test_a_lease_that_is_too_short_is_an_error() -> None:
    [finding] = ring.check_lease_times(
        found(Settings(path="/x.toml", fencing=Fencing(lease_ms=3000), lines={"fencing.lease_ms": 7}))
    )
    assert (finding.level, finding.path, finding.line) == ("error", "/x.toml", 7)


def test_the_device_of_the_cloud_ip() -> None:
    assert levels(check._check_cloud_ip_device(found(Settings(address=CloudAddress("10.0.0.1", 24, "lo"))))) == ["ok"]
    assert levels(check._check_cloud_ip_device(found(Settings(address=CloudAddress("10.0.0.1", 24, "no-such-dev"))))) == [
        "error"
    ]
    assert levels(check._check_cloud_ip_device(found())) == []


def test_the_programs_of_the_service(tmp_path: Path) -> None:
    hook = tmp_path / "hook"
    [missing] = check._check_service_hooks(found(Settings(service=Service(hook=str(hook)))))
    assert missing.text == "hook: no program exists at this path"
    hook.touch(0o644)
    assert levels(check._check_service_hooks(found(Settings(service=Service(hook=str(hook)))))) == ["error"]
    hook.chmod(0o755)
    assert levels(check._check_service_hooks(found(Settings(service=Service(hook=str(hook), moved=str(tmp_path)))))) == [
        "ok",
        "error",
    ]
    assert levels(check._check_service_hooks(found(Settings(service=Service(hook=str(hook), unit="x.service"))))) == [
        "ok",
        "ok",
    ]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a directory of root's")
def test_fence_agents(tmp_path: Path) -> None:
    good, bad, path = tmp_path / "good", tmp_path / "bad", tmp_path / "corolistener.toml"
    good.touch(0o755)
    bad.touch(0o644)
    path.touch(0o644)
    agents = (Agent((2, "b"), str(good)), Agent(("c", "elsewhere"), str(good), (("passwd", "hunter2"),)), Agent((8,), str(bad)))
    told = [str(each) for each in check._check_agent_settings(found(Settings(str(path), agents=agents)))]
    assert [line.split()[0] for line in told] == ["ok", "ok", "warning", "error", "warning"]
    assert "no such node in the nodelist: elsewhere" in told[2]
    assert told[3].endswith(f"{bad}: the file is not executable: run chmod +x")
    assert "hunter2" not in " ".join(told)
    path.chmod(0o600)
    assert levels(check._check_agent_settings(found(Settings(str(path), agents=agents)))) == ["ok", "ok", "warning", "error"]
    assert not levels(check._check_agent_settings(found()))


@pytest.mark.parametrize(
    ("mode", "owner", "level"),
    [(0o755, 0, "ok"), (0o1777, 0, "ok"), (0o777, 0, "error"), (0o775, 0, "error"), (0o755, 65534, "error")],
)
def test_a_lock_directory_is_safe_if_nobody_else_can_rename_there(tmp_path: Path, mode: int, owner: int, level: str) -> None:
    tmp_path.chmod(mode)
    os.chown(tmp_path, owner, owner)
    assert levels(check._check_lock_directory(found(Settings(locks=Locks(str(tmp_path)))))) == [level]


def test_a_lock_directory_that_is_none(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    assert levels(check._check_lock_directory(found(Settings(locks=Locks(str(tmp_path / "none")))))) == ["error"]
    assert levels(check._check_lock_directory(found(Settings(locks=Locks(str(tmp_path / "file")))))) == ["error"]


def test_the_key_must_be_there_and_private(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check, "AUTHKEY", tmp_path / "authkey")
    settings = Settings(cluster=Cluster(key_file=str(tmp_path / "key")))
    assert levels(check._check_shared_key(found(settings))) == ["error"]
    (tmp_path / "authkey").write_bytes(b"x" * 128)
    (tmp_path / "authkey").chmod(0o400)
    assert [str(finding) for finding in check._check_shared_key(found(settings))] == [f"ok       key: {tmp_path}/authkey"]
    (tmp_path / "key").write_bytes(b"x" * 32)
    (tmp_path / "key").chmod(0o644)
    assert levels(check._check_shared_key(found(settings))) == ["error"]


def test_the_drop_in_of_corosync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check, "UNIT_DIRECTORIES", (str(tmp_path),))
    assert levels(check._check_corosync_drop_in(found())) == ["warning"]
    (tmp_path / "corosync.service.d").mkdir()
    (tmp_path / "corosync.service.d" / "other.conf").write_text("[Service]\nNice=1\n")
    assert levels(check._check_corosync_drop_in(found())) == ["warning"]
    shipped = Path(__file__).parents[4] / "conf/corosync.service.d/corolistener.conf"
    (tmp_path / "corosync.service.d" / "corolistener.conf").write_text(shipped.read_text())
    assert levels(check._check_corosync_drop_in(found())) == ["ok"]


def test_a_file_from_the_future(tmp_path: Path) -> None:
    conf = tmp_path / "corosync.conf"
    conf.touch()
    settings = Settings(cluster=Cluster(corosync_conf=str(conf)))
    assert levels(check._check_file_times(found(settings))) == ["ok"]
    os.utime(conf, (time.time() + 3600, time.time() + 3600))
    [finding] = check._check_file_times(found(settings))
    assert (finding.level, finding.path) == ("warning", str(conf))


def vms(uri: str | None, *storage: str, **fencing: Any) -> Settings:
    watched = {"watchdog_device": "/dev/null", **fencing}
    return Settings(vms=Vms(uri=uri, shared_storage=storage), fencing=Fencing(**watched), agents=(Agent(("b",), "/bin/true"),))


def looked(settings: Settings) -> list[Finding]:
    """Return the findings of all checks for VMs."""
    there = found(settings)
    return [finding for each in check_vms.build_checks(there) for finding in each.look(there)]


def test_without_a_hypervisor_nothing_is_said_of_vms() -> None:
    assert looked(vms(None)) == []


def test_vms_and_what_a_lost_node_is_believed_by(tmp_path: Path) -> None:
    told = {each.text: each.level for each in looked(vms("test:///default", str(tmp_path), "/nowhere/at/all", "pool:x"))}
    assert told["test:///default answers"] == "ok"
    assert told["the shared storage directory exists"] == "ok"
    assert told["no such directory or device: VMs that are stored in it cannot start on this node"] == "warning"
    assert told["the watchdog device exists"] == "ok"
    [without] = [text for text in told if text.startswith("no fence agent for")]
    assert "no fence agent for c:" in without


def test_a_hypervisor_that_does_not_answer_and_a_watchdog_that_is_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    told = [(each.level, each.text) for each in looked(vms("test:///nowhere.xml", watchdog_device="/nowhere"))]
    assert any(level == "error" and text.startswith("test:///nowhere.xml: ") for level, text in told)
    assert any(level == "warning" and text.startswith("no watchdog") for level, text in told)
    told = [(each.level, each.text) for each in looked(vms("test:///default", watchdog="required", watchdog_device="/n"))]
    assert any(level == "error" and text.startswith("a watchdog is required") for level, text in told)


def test_the_daemon_is_asked(typed: Type, daemon: Told, root: Path) -> None:
    (root / "corosync.conf").write_text(CONF)
    assert "ok       daemon: it runs, version 0.1.0, role master" in typed("check").out
    daemon.reply = {**daemon.reply, "mode": "broken"}
    assert "error    daemon: " in typed("check").out


def test_a_node_that_cannot_serve_and_old_settings_are_told(typed: Type, daemon: Told, root: Path) -> None:
    (root / "corosync.conf").write_text(CONF)
    nodes = [dict(each) for each in daemon.reply["nodes"]]
    nodes[1].update(eligible=False, why=["cannot-serve"], unable="device vmbr0: is not there")
    daemon.reply = {**daemon.reply, "nodes": nodes, "unusable": "not TOML"}
    said = typed("check").out
    assert "error    daemon: n9 cannot become master: device vmbr0: is not there" in said
    assert "warning  daemon: the daemon runs with the last good settings: not TOML; correct the file" in said


def test_a_line_of_a_finding() -> None:
    assert str(Finding("error", "key", "none", "/k")) == "error    key: /k: none"
    assert str(Finding("ok", "a", "b")) == "ok       a: b"
    assert str(Finding("warning", "a", "b", "/f", 3)) == "warning  a: /f:3: b"


def fencing(there: Found, *fences: list[int] | None, watchdog_ms: int = 0) -> Found:
    """Let the daemon report whom the nodes 2, 4 and 8 can fence."""
    rows = [
        {"id": node, "name": "", "member": each is not None, "fences": each, "watchdog_ms": watchdog_ms}
        for node, each in zip((2, 4, 8), fences, strict=True)
    ]
    return replace(there, status={"nodes": rows})


@pytest.mark.parametrize(
    ("fences", "watchdog_ms", "own", "told"),
    [
        (([4, 8], [2, 8], [2, 4]), 0, 2, []),
        (([4, 8], [8], [2, 4]), 0, 2, ["warning not every master can fence a"]),
        (([4, 8], [8], [4]), 0, 4, ["error no other member can fence a"]),
        (([4, 8], [8], [4]), 10_000, 2, ["error no other member can fence a"]),
        (([4, 8], [8], [4]), 10_000, 4, ["warning no other member can fence a"]),
        (([4, 8], [8], None), 0, 2, ["warning no other member can fence a"]),
        ((None, None, None), 0, 2, ["warning it is unknown whether another node can fence a"]),
    ],
)
def test_whether_another_node_can_fence_this_one(
    fences: tuple[list[int] | None, ...], watchdog_ms: int, own: int, told: list[str]
) -> None:
    findings = check_fencing.check_agent_coverage(
        fencing(found(Settings(agents=(Agent((own,), "/bin/true"),))), *fences, watchdog_ms=watchdog_ms)
    )
    assert [f"{each.level} {each.text.partition(':')[0]}" for each in findings] == told


@pytest.mark.parametrize(
    ("hypervisor", "gaps", "fences", "told"),
    [
        (False, [], [4], []),
        (False, [{"why": "no-proof"}], [4], ["error"]),
        (True, [], [4], ["error"]),
        (False, [], [4, 8], ["warning"]),  # perhaps there is no gap only because node 2 would be the next master
    ],
)
def test_a_node_without_vms_needs_an_agent_only_if_its_loss_blocks_a_failover(hypervisor, gaps, fences, told):
    there = fencing(found(Settings(agents=(Agent((4,), "/bin/true"),))), fences, [2], [2, 4])
    status = {
        **there.status,
        "vms": {"nodes": [{"id": 8, "hypervisor": hypervisor, "vms": 0}]},
        "failover": {"losses": [{"lose": [4], "gaps": []}, {"lose": [8], "gaps": gaps}]},
    }
    assert [each.level for each in check_fencing.check_agent_coverage(replace(there, status=status))] == told


@pytest.mark.parametrize(("hypervisor", "told"), [(False, []), (None, ["error"])])
def test_a_node_without_vms_needs_no_agent_while_it_is_down(hypervisor, told):
    there = fencing(found(Settings(agents=(Agent((4,), "/bin/true"),))), [4], [2], None)
    status = {**there.status, "vms": {"nodes": [{"id": 8, "hypervisor": hypervisor, "vms": 0}]}}
    assert [each.level for each in check_fencing.check_agent_coverage(replace(there, status=status))] == told


@pytest.mark.parametrize(
    ("agent", "told"),
    [
        (Agent((4,), "/usr/sbin/fence_scsi"), ["error"]),
        (Agent((4,), "/bin/true", group="psu"), ["error"]),
        (Agent((4,), "/bin/true", (("missing_as_off", "1"),)), ["warning"]),
        (Agent((4,), "/bin/true", (("missing_as_off", "0"),)), []),
    ],
)
def test_agents_that_prove_nothing(agent: Agent, told: list[str]) -> None:
    assert levels(check_fencing.check_agent_levels(found(Settings(agents=(agent,))))) == told


@pytest.mark.parametrize(("mode", "level"), [("automatic", "warning"), ("required", "error")])
def test_a_watchdog_that_the_daemon_has_refused(mode: str, level: str) -> None:
    [finding] = check_fencing.check_watchdog(fencing(found(vms("test:///default", watchdog=mode)), [], [], []))
    assert (finding.level, finding.text.partition(":")[0]) == (level, "the watchdog is not used")


def test_a_holder_that_has_died(tmp_path: Path) -> None:
    there = found(replace(vms("test:///default"), paths=Paths(run=str(tmp_path))))

    def is_missed() -> bool:
        return any("watchdog-holder has ended" in each.text for each in check_fencing.check_watchdog(there))

    assert not is_missed()
    with socket.create_server(str(tmp_path / "watchdog-holder"), family=socket.AF_UNIX):
        assert not is_missed()
    assert is_missed()
