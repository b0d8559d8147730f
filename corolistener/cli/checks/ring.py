"""Checks of corosync: votes, versions, timers, host names, vulnerabilities, and the config and clocks of other nodes."""

import gzip
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from corolistener.cli.checks import outages
from corolistener.cli.checks.findings import ERROR, OK, WARNING, Finding, Found, Ring, Votes
from corolistener.cli.checks.time_limits import local_timeout_s, remote_timeout_s
from corolistener.core.fencing import kinds
from corolistener.core.model import overlap
from corolistener.core.protocol import commands
from corolistener.coroconf import restart
from corolistener.coroconf.validate_totem import crypto
from corolistener.corosync.cmap import Cmap
from corolistener.corosync.errors import CsError
from corolistener.corosync.votequorum import Flag, VoteQuorum
from corolistener.effects.config import corosync_check
from corolistener.effects.keys.keys import AUTHKEY
from corolistener.effects.peer.pull import TOO_OLD, Pull, PullResult, query_other_nodes
from corolistener.errors import ConfigError
from corolistener.host.resolver import find_unresolvable_names, parse_ip_address
from corolistener.text import render

CONSENSUS_PERCENT = 120
"""corosync's default: consensus is 120 % of token."""
SYNC_TIMEOUT_MS = 30_000
"""votequorum's default."""
CLOCK_S = 2.0
"""Maximum clock difference between nodes in seconds. A smaller difference is normal and harmless."""
KEYS = ("totem.", "runtime.config.totem.", "runtime.members.", "runtime.votequorum.", "quorum.device.")
MENDED = {"CVE-2025-30472": (3, 1, 10), "CVE-2026-35091": (3, 2, 0), "CVE-2026-35092": (3, 2, 0)}
"""Maps each corosync vulnerability to the first version that fixes it.

Only vulnerabilities that can be exploited with a single packet are listed.
"""
CHANGES = Path("/usr/share/doc/corosync/changelog.Debian.gz")
HOSTS = Path("/etc/hosts")
ADDRESS_OPTIONS = ("ip", "ipaddr", "host", "hostname", "address")
"""The fence agent options whose value can be a host name."""


def query_corosync() -> Ring:
    """Return the cmap keys and the vote counts from the local corosync. Blocks if corosync hangs. Raises CsError."""
    with Cmap() as cmap:
        values = {key: value for prefix in KEYS for key, value in cmap.iterate(prefix)}
    try:
        with VoteQuorum() as voting:
            info = voting.getinfo(0)
    except CsError:  # corosync uses another quorum provider; the check of corosync.conf reports this
        return Ring(values)
    return Ring(values, Votes(Flag.QUORATE in info.flags, info.total_votes, info.quorum))


def check_quorum(found: Found) -> Iterator[Finding]:
    """Check that this node has quorum, and that the quorum would survive the loss of one more vote."""
    votes = found.ring.votes if found.ring is not None else None
    if votes is None:
        return
    text = f"{votes.here} votes are present, {votes.needed} are needed"
    if needed := _lowered_quorum(found, votes):
        text = f"quorum needs {needed}, because the members go on without the absent nodes"
        text += f" (corosync has {votes.here} of the {votes.needed} votes that it counts as a quorum)"
        if votes.here > votes.needed:
            yield Finding(OK, "quorum", text)
        else:
            yield Finding(WARNING, "quorum", f"{text}: if one more node is lost, everything stops")
    elif not votes.quorate:
        if found.status is None or found.status["quorate"]:  # otherwise the diagnosis reports it
            yield Finding(ERROR, "quorum", f"{render.NO_QUORUM} ({text})")
    elif 1 < votes.here == votes.needed:
        yield Finding(WARNING, "quorum", f"{text}: if one more node is lost, everything stops")
    else:
        yield Finding(OK, "quorum", text)


def _lowered_quorum(found: Found, votes: Votes) -> int:
    """Return the votes that a quorate daemon needs, if they are fewer than corosync needs; else 0 (safety rule 25)."""
    if found.status is None or "info" not in found.status:
        return 0
    info = found.status["info"]
    return info["quorum"] if info["quorate"] and info["quorum"] < votes.needed else 0


def check_config_versions(found: Found) -> Iterator[Finding]:
    """Check that corosync has loaded the same config_version on all nodes, and that the local corosync.conf
    has that version."""
    if found.ring is None:
        return
    running = _running_config_versions(found)
    told = ", ".join(f"{found.node_name(node)} has {version}" for node, version in sorted(running.items()))
    if len(set(running.values())) > 1:
        yield Finding(ERROR, "versions", f"the nodes run with different versions of corosync.conf: {told}")
        return
    version = next(iter(running.values()), None)
    path = found.settings.cluster.corosync_conf
    if found.facts is not None and version not in (None, found.facts.config_version):
        text = f"corosync runs with version {version}, the file is version {found.facts.config_version}"
        yield Finding(WARNING, "versions", f"{text}: `{commands.config_push_command(path)}` applies it", path)
        return
    if found.document is not None and (waiting := restart.outdated(found.document, found.ring.values)):
        yield Finding(WARNING, "versions", restart.advice(waiting), path)
    yield Finding(OK, "versions", f"{len(running)} nodes have joined, all with version {version}")


def _running_config_versions(found: Found) -> dict[int, object]:
    """Return the config_version in use on each joined node, by node id. Empty if the local corosync is not running."""
    prefix = "runtime.members."
    running = {}
    for key, value in found.ring.values.items() if found.ring is not None else ():
        node, _, name = key.removeprefix(prefix).partition(".")
        if key.startswith(prefix) and name == "status" and value == "joined":
            running[int(node)] = found.cmap_value(f"{prefix}{node}.config_version")
    return running


def check_other_nodes(found: Found) -> Iterator[Finding]:
    """Query the daemons of the other nodes, and check for a newer corosync.conf, a different shared key or a clock
    difference."""
    if found.facts is None or len(found.facts.nodes) < 2:
        return
    cluster = found.settings.cluster
    keys = (Path(cluster.key_file), AUTHKEY)
    try:
        asked = query_other_nodes(Pull(Path(cluster.corosync_conf), keys, cluster.pull_port, timeout_s=remote_timeout_s()))
    except ConfigError:  # other checks report problems with corosync.conf and the shared key
        return
    names = ", ".join(found.node_name(answer.node) for answer in asked.answers)
    if len(_running_config_versions(found)) < len(found.facts.nodes):
        if asked.chosen is not None and asked.local is not None:
            who = next(found.node_name(answer.node) for answer in asked.answers if answer.id == asked.chosen)
            text = f"version {asked.local.version}, but {asked.chosen.version} on {who}: corosync would exit on joining"
            mend = f"{text}; `corolistener config pull`, then start corosync"
            yield Finding(ERROR, "versions", mend, cluster.corosync_conf)
        elif asked.answers:
            yield Finding(OK, "versions", f"no newer file on the nodes that answer: {names}")
        elif found.ring is None:
            yield Finding(WARNING, "versions", "no other node answers: another node may have a newer file")
    for address, why in asked.failures:
        if why.startswith("refused: ") or why == TOO_OLD:
            yield Finding(WARNING, "key", f"{address} does not answer `config pull` of this node: {why}")
    yield from _clock_skew_findings(found, asked, names)


def _clock_skew_findings(found: Found, asked: PullResult, names: str) -> Iterator[Finding]:
    """Compare this node's clock with the clocks of the nodes that answered. `names` lists these nodes."""
    wrong = [answer for answer in asked.answers if abs(answer.ahead_s) > CLOCK_S]
    for answer in wrong:
        where = "ahead of" if answer.ahead_s > 0 else "behind"
        text = f"the clock of {found.node_name(answer.node)} is {abs(answer.ahead_s):.0f} s {where} this one"
        yield Finding(WARNING, "clock", f"{text}: logs cannot be compared, and certificates may fail; synchronise them (NTP)")
    if asked.answers and not wrong:
        yield Finding(OK, "clock", f"in sync with the nodes that responded: {names}")


def check_lease_times(found: Found) -> Iterator[Finding]:
    """Report the lease duration and the deadlines described in safety.md.

    The lease is the daemon's. Without a daemon, it follows from the timers of corosync, or else from corosync.conf.
    """
    token, consensus, source = corosync_timers(found)
    if not token:
        return
    settings = found.settings
    fencing = found.settings.fencing
    device = _quorum_device_delay_ms(found)
    try:
        timing = settings.derive_timing(token, consensus, device)
    except ConfigError as error:
        yield Finding(ERROR, "lease", error.why, error.path, error.line)
        return
    if found.status is not None and (used := found.status["lease"]["duration_ms"]):
        timing = replace(timing, lease_ms=used)
    sync = f" + sync_timeout {device}" if device else ""
    terms = f"token {token} + consensus {consensus}{sync} + 2 * heartbeat {fencing.heartbeat_ms} + 500, timers of {source}"
    least = settings.least_lease_ms(token, consensus, device)
    chosen = f"{timing.lease_ms} ms ({terms})" if timing.lease_ms == least else f"{timing.lease_ms} ms, at least {least}"
    yield Finding(OK, "lease", chosen)
    text = f"a lost master stops the service within {timing.holder_deadline_ms} ms"
    yield Finding(OK, "lease", f"{text} (lease {timing.lease_ms} + grace {timing.grace_ms})")
    watchdog_ms = outages.effective_watchdog_ms(found)
    known = outages.predict_announcement(settings, timing, watchdog_ms)
    deadline = kinds.deadline_ms(known, timing)
    if overlap.stopped_after_lease_ms(known) == watchdog_ms:
        terms = f"lease {timing.lease_ms} + watchdog {watchdog_ms} + margin {fencing.margin_ms}"
    elif overlap.FIELD in known.later:
        terms = f"that + margin {fencing.margin_ms}"
    else:
        terms = f"that + watchdog {watchdog_ms} + margin {fencing.margin_ms}"
    if (xapi := settings.xapi_config()) is None or not xapi.patient:
        yield Finding(OK, "lease", f"an armed watchdog resets a lost node within {deadline} ms ({terms})")
    if settings.vms.uri:
        yield from outages.endurance_findings(found, timing)


def _quorum_device_delay_ms(found: Found) -> int:
    """Return how long a quorum device or the arbiter may delay a ring; 0 without one."""
    if found.ring is not None:
        given = found.cmap_value("quorum.device.sync_timeout")
        return 0 if found.cmap_value("quorum.device.model") is None else int(str(given or SYNC_TIMEOUT_MS))
    if found.document is None or found.document.get("quorum.device.model") is None:
        return 0
    return found.document.integer("quorum.device.sync_timeout") or SYNC_TIMEOUT_MS


def corosync_timers(found: Found) -> tuple[int, int, str]:
    """Return (token in ms, consensus in ms, source). Both times are 0 if they are unknown."""
    values = [found.cmap_value(f"runtime.config.totem.{name}") for name in ("token", "consensus")]
    if isinstance(values[0], int) and isinstance(values[1], int):
        return values[0], values[1], "corosync"
    if found.facts is None or found.document is None:
        return 0, 0, ""
    token = found.facts.effective_token_ms
    return token, found.document.integer("totem.consensus") or token * CONSENSUS_PERCENT // 100, "corosync.conf"


def check_corosync_version(found: Found) -> Iterator[Finding]:
    """Check the installed corosync for known vulnerabilities through which a network packet can crash corosync."""
    path = corosync_check.find_corosync()
    if path is None:
        yield Finding(ERROR, "corosync version", "it is not installed here")
        return
    version = corosync_check.installed_version(local_timeout_s())
    if version is None:
        yield Finding(WARNING, "corosync version", "cannot determine the version", path)
        return
    authentic = found.document is not None and crypto(found.document)[1] != "none"
    yield _version_finding(version, "" if version >= max(MENDED.values()) else _read_package_changelog(), authentic)


def _version_finding(version: tuple[int, int, int], changes: str, authentic: bool) -> Finding:
    """Return a finding on whether this corosync version is too old or has known vulnerabilities.

    - `changes`: the package's changelog. It is searched because distributions backport fixes without changing the version.
    - `authentic`: True if packets are authenticated, so that only nodes with the key can send packets to corosync.
    """
    shown = ".".join(map(str, version))
    if version < corosync_check.LEAST:
        return Finding(
            ERROR,
            "corosync version",
            f"{shown} is too old: {'.'.join(map(str, corosync_check.LEAST))} is the oldest that works",
        )
    open_faults = [name for name, since in MENDED.items() if version < since and name not in changes]
    if not open_faults:
        return Finding(OK, "corosync version", f"{shown}, no known remote vulnerabilities")
    who = "a node with the ring's key" if authentic else "any host on the ring's network"
    text = f"{shown}: found no fix for {', '.join(open_faults)}, so {who} can crash corosync"
    return Finding(WARNING if authentic else ERROR, "corosync version", f"{text}: install your distribution's update, or 3.2.0")


def _read_package_changelog() -> str:
    """Return the changelog of the installed package; "" if it has no changelog."""
    try:
        return gzip.decompress(CHANGES.read_bytes()).decode("utf-8", "replace")
    except (OSError, EOFError):
        rpm = shutil.which("rpm")
    if rpm is None:
        return ""
    words = [rpm, "--query", "--changelog", "corosync"]
    return subprocess.run(words, capture_output=True, text=True, timeout=local_timeout_s(), check=False).stdout


def check_name_resolution(found: Found) -> Iterator[Finding]:
    """Check that the host names of nodes and fence devices resolve without DNS, because the name server may itself be a VM."""
    nodes = [address for node in found.facts.nodes for address in node.addresses] if found.facts is not None else []
    wanted = {
        "corosync cannot start or reload its configuration": nodes,
        "their nodes cannot be fenced": _fence_device_hosts(found),
    }
    known = _read_hosts_file_names()
    remote = {so: sorted({name for name in listed if not parse_ip_address(name)} - known) for so, listed in wanted.items()}
    lost = set(find_unresolvable_names([name for listed in remote.values() for name in listed], local_timeout_s() / 2))
    for so, listed in remote.items():
        if unknown := [name for name in listed if name in lost]:
            text = f"{', '.join(unknown)} cannot be resolved now, so {so}"
        elif listed:
            text = f"DNS is needed to resolve {', '.join(listed)}: during a DNS outage, {so}"
        else:
            continue
        yield Finding(WARNING, "names", f"{text}; write the names into {HOSTS}, or use addresses")


def _read_hosts_file_names() -> set[str]:
    """Return the host names in the hosts file, or an empty set if the file is unreadable."""
    try:
        return {word for line in HOSTS.read_text(errors="replace").splitlines() for word in line.partition("#")[0].split()[1:]}
    except OSError:
        return set()


def _fence_device_hosts(found: Found) -> list[str]:
    """Return the host names or addresses of the fence devices, taken from the options of the fence agents."""
    nodes = found.facts.nodes if found.facts is not None else ()
    return [
        value.replace("{node}", str(node.nodeid)).replace("{name}", node.name)
        for agent in found.settings.agents
        for option, value in agent.options
        for node in nodes
        if option in ADDRESS_OPTIONS and not {node.nodeid, node.name}.isdisjoint(agent.nodes)
    ]
