"""Lays out the diagnosis of the cluster as findings, and compares the daemon's status with this machine."""

import hashlib
import os
from collections.abc import Iterator
from pathlib import Path

from corolistener.answers.diagnosis import Diagnosed, Problem
from corolistener.cli.checks import disk, xapi
from corolistener.cli.checks.findings import ERROR, NOTE, OK, WARNING, Finding, Found
from corolistener.client import ClientError, connect_to_read
from corolistener.core.protocol import commands
from corolistener.diagnosis import self_checks
from corolistener.diagnosis.problems import describe_problem, healthy_duties
from corolistener.diagnosis.vms import unknown_vm_lines
from corolistener.effects.keeper import hold_files
from corolistener.host.local_node import devices_with_address

IDLE_ROUNDS = "totem.seqno_unchanged_const"
ORDINARY_TOKEN_MS = 1000
REST = "corolistener config show | sed '/^\\s*totem\\s*{/a seqno_unchanged_const: 3' | corolistener config push -"
TOPICS = {
    "quorum": ("no-quorum",),
    "failover": ("cannot-go-on-alone", "failover-blocked", "no-room-for-failover", "reserve-too-small"),
    "storage": ("storage-failed", "storage-slow", "storage-full"),
    "device": ("device-failed",),
    "state disk": ("state-disk-failed",),
    "uplink": ("vms-cut-off", "uplink-down"),
    "ring link": ("ring-link-down",),
    "watching": ("watching-paused",),
    "database": ("replication-broken",),
    "disk": ("arbiter-refused", "arbiter-not-ready", "heartbeat-disk-lost", "heartbeat-missing"),
    "versions": ("versions-differ",),
    "settings": ("settings-differ",),
    "cloud IP": ("cloud-ip-appeared",),
    "daemon": ("daemon-broken", "panic", "disarmed", "cannot-be-master", "hook-silent", "settings-unusable"),
}
"""The topics of these problems in `check`. Any other problem has the first word of its code."""


def _topic_of_problem(problem: Problem) -> str:
    if problem["code"].startswith("duty-"):
        return problem["subject"]
    return next((topic for topic, codes in TOPICS.items() if problem["code"] in codes), problem["code"].partition("-")[0])


def check_status(found: Found) -> Iterator[Finding]:
    """Yield the problems of the cluster, and what works."""
    if (status := found.status) is None:
        return
    yield from problem_findings(status)
    yield from _ok_findings(status)
    yield from (*disk.check_ballot_time(found, status), *xapi.host_stage_findings(status))


def problem_findings(status: Diagnosed) -> Iterator[Finding]:
    for each in status["problems"]:
        if each["code"] in self_checks.KINDS and each["node"] == status["node"]["id"] and os.geteuid() == 0:
            continue  # the other checks have newer results
        yield Finding(each["level"], _topic_of_problem(each), describe_problem(each), code=each["code"], local=False)
    yield from (Finding(NOTE, "vms", line, local=False) for line in unknown_vm_lines(status))


def _ok_findings(status: Diagnosed) -> Iterator[Finding]:
    if status["mode"] != "broken":
        yield Finding(OK, "daemon", f"it runs, version {status['version']}, role {status['role']}")
    yield from (Finding(OK, topic, text) for topic, text in healthy_duties(status))
    yield from disk.arbiter_findings(status)
    members = sum(node["member"] for node in status["nodes"])
    if not status["differences"] and members > 1:
        text = f"all {members} daemons run version {status['version']}, and their cluster-wide settings match"
        yield Finding(OK, "versions", text)


def check_keeper_release(found: Found) -> Iterator[Finding]:
    """Report a keeper that has outlived too many upgrades."""
    if hold_files.is_report_unreadable(found.settings.paths.run):
        text = "this host's keeper is too old for this release, so its VMs may not fail over: drain the host, and reboot it"
        yield Finding(ERROR, "daemon", text)


def check_stray_cloud_ip(found: Found) -> Iterator[Finding]:
    """Report each network device that has the cloud IP although the daemon does not hold the address there."""
    address = found.settings.address
    told = found.status["address"] if found.status else None
    if address is None:
        return
    held = (address.device,) if told and told["state"] in ("held", "in-doubt") else ()
    if devices := [name for name in devices_with_address(address.ip) if name not in held]:
        what = "the daemon does not hold it there" if found.status else "no daemon is running to remove it"
        yield Finding(ERROR, "cloud IP", f"{address.ip} is on {', '.join(devices)}, and {what}: `ip addr del`")


def check_idle_token(found: Found) -> Iterator[Finding]:
    """Name the line of the example that lets corosync rest. It is untried with short tokens."""
    if found.document is None or found.facts is None or found.document.get(IDLE_ROUNDS) is not None:
        return
    if found.facts.effective_token_ms >= ORDINARY_TOKEN_MS and _is_local_conf_in_force(found):
        text = "corosync's token circles 30 times after each heartbeat, which takes processor time"
        yield Finding(NOTE, "corosync.conf", f"{text}; this lets it rest, without a restart: `{REST}`")


def _is_local_conf_in_force(found: Found) -> bool:
    if found.status is None or found.document is None:
        return False
    return hashlib.sha256(found.document.to_bytes()).hexdigest() == found.status["file"]["sha256"]


def _does_conf_still_differ(found: Found) -> bool:
    """Compare once more. The cluster may have rewritten the file between the two reads, as it does just after a join."""
    try:
        with connect_to_read(found.settings.paths.run) as daemon:
            before = daemon.status()
            checksum = hashlib.sha256(Path(found.settings.cluster.corosync_conf).read_bytes()).hexdigest()
            after = daemon.status()
    except (ClientError, OSError):
        return True
    return all(each["config"]["rewriting"] == "idle" and each["file"]["sha256"] != checksum for each in (before, after))


def check_unapplied_edit(found: Found) -> Iterator[Finding]:
    """Warn if this node's corosync.conf was edited, but the edit has not been applied to the cluster."""
    path = found.settings.cluster.corosync_conf
    if found.status is None or found.document is None:
        return  # other checks report that
    if not _is_local_conf_in_force(found) and _does_conf_still_differ(found):
        text = "this file was edited, and the edit is not in force: `corolistener config diff` shows it"
        yield Finding(WARNING, "corosync.conf", f"{text}, `{commands.config_push_command(path)}` applies it to all nodes", path)
