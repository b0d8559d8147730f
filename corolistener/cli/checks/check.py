"""Check the settings, corosync.conf, this machine, corosync and the other nodes for mistakes, before they cause a failure.

Each finding is one line: ok, note (worth knowing), warning (works, but is probably a mistake) or error. The exit status is 1 if
there is an error. All checks run in parallel. Each may take 10 s, and longer on a busy machine, because a disk or a program
may hang.
"""

import argparse
import json
import os
import stat
import time
from collections.abc import Iterator
from concurrent.futures import Future
from functools import partial
from pathlib import Path

import msgspec

from corolistener.answers.diagnosis import Diagnosed
from corolistener.cli.checks import (
    daemon,
    database,
    disk,
    fencing,
    first_step,
    host,
    managed,
    mirrors,
    notify,
    permissions,
    ports,
    report,
    shared_settings,
    vmmanager,
    vms,
    xapi,
)
from corolistener.cli.checks import ring as check_ring
from corolistener.cli.checks.findings import ERROR, NOTE, OK, WARNING, Check, Finding, Found, Ring, run_all, run_with_timeout
from corolistener.cli.checks.time_limits import local_timeout_s, remote_timeout_s, timeout_text, wait_for_result
from corolistener.cli.common import outputs
from corolistener.cli.common.parser import Parser
from corolistener.cli.common.printing import print_lines
from corolistener.client import ClientError, connect_to_read
from corolistener.coroconf.facts import Facts, read_facts
from corolistener.coroconf.problems import Severity
from corolistener.coroconf.tree import Document, parse
from corolistener.coroconf.validate import problems
from corolistener.corosync.errors import CsError, LibraryUnavailable
from corolistener.diagnosis.problems import fetch_diagnosis
from corolistener.effects.config.corosync_check import why_config_is_rejected
from corolistener.effects.keys.keys import AUTHKEY, load_keys
from corolistener.effects.service.probes import Needs, network_device_exists, required_directories
from corolistener.effects.service.probes import find_unmet_needs as problems_here
from corolistener.errors import ConfigError, RequestRefused
from corolistener.host import trust
from corolistener.host.corosync_conf import Versions
from corolistener.host.local_node import find_own_node_id
from corolistener.host.systemd import UNIT_DIRECTORIES
from corolistener.host.threads import start_thread
from corolistener.settings import last_good
from corolistener.settings import schema as settings_module

LEVELS = {Severity.ERROR: ERROR, Severity.WARNING: WARNING, Severity.INFO: NOTE}
NICE = 5
FUTURE_S = 60
"""A file timestamp more than this many seconds in the future indicates a wrong clock."""


def add_arguments(parser: Parser) -> None:
    """Add --json, and the arguments of the self-check (daemon/programs/self_check)."""
    parser.add_argument("--no-agents", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--for-daemon", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Print the findings. Return 1 if there is an error, else 0."""
    if args.for_daemon:
        os.nice(NICE)
        found = list(run_checks(args.config, agents=not args.no_agents, noisy=False))
        print(msgspec.json.encode(report.from_findings(found, args.config)).decode())
        return 0
    found = list(run_checks(args.config))
    if report.send_to_daemon(found, args.config):
        found = _refresh_cluster_problems(found, args.config)
    # Report a loss of quorum first, because it is the cause of most other findings.
    found.sort(key=lambda each: (each.topic, each.level) != ("quorum", ERROR))
    if args.json:
        shown = [
            outputs.Finding(level=it.level, topic=it.topic, text=it.text, path=it.path, line=it.line, code=it.code)
            for it in found
        ]
        print(json.dumps(shown, indent=2))
    else:
        print_lines(map(str, found))
    return int(any(finding.level == ERROR for finding in found))


def _refresh_cluster_problems(found: list[Finding], config: str | None) -> list[Finding]:
    """Replace the problems of the cluster, because they follow from this node's findings too."""
    status, silence = _await_diagnosis(
        start_thread(lambda: _fetch_diagnosis(last_good.run_directory(config))), time.monotonic()
    )
    local = [each for each in found if each.local]
    place = next((at for at, each in enumerate(found) if not each.local), len(found))
    local[place:place] = daemon.problem_findings(status) if status is not None else silence
    return local


def run_checks(config: str | None, agents: bool = True, noisy: bool = True) -> Iterator[Finding]:
    """Yield all findings, in the order in which they should be corrected. The flags select optional checks."""
    local_timeout_s()
    try:
        examined = run_with_timeout("the settings", lambda: settings_module.load_with_diagnostics(config))
    except TimeoutError:
        yield Finding(
            ERROR, "settings", f"a disk: {timeout_text()}, and nothing else is checked", config or settings_module.PATH
        )
        return
    for problem in examined.problems:
        yield Finding(ERROR, "settings", problem.why, problem.path, problem.line)
    for warning in examined.warnings:
        yield Finding(WARNING, "settings", warning.text, warning.path, warning.line)
    if examined.settings is None:
        yield Finding(WARNING, "settings", "all other checks are skipped until the settings can be read")
        yield from _check_last_good_settings(config)
        return
    settings = examined.settings
    yield Finding(OK, "settings", settings.path or "no settings file, using the defaults")
    began = time.monotonic()
    asked = start_thread(check_ring.query_corosync)
    answers = start_thread(partial(_fetch_diagnosis, settings.paths.run))
    try:
        if run_with_timeout("corosync.conf", lambda: first_step.needs_setup(config)):
            yield Finding(ERROR, "corosync.conf", first_step.INIT, settings.cluster.corosync_conf)
            return
        document, facts, of_file = _read_corosync_conf(settings.cluster.corosync_conf)
    except TimeoutError:
        document = facts = None
        of_file = [Finding(ERROR, "corosync.conf", f"a disk: {timeout_text()}", settings.cluster.corosync_conf)]
    ring, of_corosync = _await_corosync_state(asked, began)
    status, of_daemon = _await_diagnosis(answers, began)
    yield from (*of_file, *of_corosync, *of_daemon)
    found = Found(settings, document, facts, ring, status)
    checks = [
        *CHECKS,
        *_free_space_checks(found),
        *vms.build_checks(found),
        *managed.build_checks(found),
        *mirrors.build_checks(found),
    ]
    if agents:
        checks.append(fencing.power_query_check(found))
    yield from run_all([each for each in checks if noisy or not each.noisy], found)


def _fetch_diagnosis(run: str) -> Diagnosed:
    # so a daemon that hangs is not taken for a daemon that does not run
    with connect_to_read(run, 2 * local_timeout_s()) as session:
        return fetch_diagnosis(session.request)


def _await_diagnosis(answers: Future[Diagnosed], began: float) -> tuple[Diagnosed | None, list[Finding]]:
    """Return the daemon's answers, or else a finding that says why there are none."""
    try:
        return wait_for_result(answers, "the daemon", began), []
    except TimeoutError:
        return None, [Finding(ERROR, "daemon", f"the daemon: {timeout_text()}")]
    except ClientError as error:
        return None, [Finding(WARNING, "daemon", str(error))]
    except RequestRefused as error:
        return None, [Finding(ERROR, "daemon", str(error))]


def _free_space_checks(found: Found) -> list[Check]:
    """Return a separate check for each directory that the daemon writes to, because the directories may be on different
    disks."""
    return [
        Check("room", partial(host.check_free_space, what, path), f"the disk of {path}", grave=True)
        for what, path in host.writable_directories(found).items()
    ]


def _check_last_good_settings(config: str | None) -> Iterator[Finding]:
    """Report which settings a running daemon uses while the settings file is invalid."""
    try:
        with connect_to_read(last_good.run_directory(config), local_timeout_s()) as session:
            unusable = session.status()["unusable"]
    except ClientError:
        return
    how = (
        "runs with the last good settings"
        if unusable
        else "has not reloaded the file yet; after a restart it will use the last good settings"
    )
    yield Finding(WARNING, "daemon", f"it {how}")


def _read_corosync_conf(path: str) -> tuple[Document | None, Facts | None, list[Finding]]:
    """Read corosync.conf, and return (parsed document, extracted values, findings).

    The document and the values may be None after an error. Raises TimeoutError.
    """
    topic = "corosync.conf"
    try:
        document = parse(run_with_timeout("corosync.conf", Versions(path).read_bytes), path)
    except ConfigError as error:
        quoted = f": {error.text.strip()!r}" if error.text.strip() else ""
        return None, None, [Finding(ERROR, topic, error.why + quoted, error.path, error.line)]
    # see `_check_permissions`
    listed = [each for each in problems(document) if (each.code, each.severity) != ("crypto", Severity.INFO)]
    told = [Finding(LEVELS[each.severity], topic, each.text, path, each.line) for each in listed]
    try:
        facts = read_facts(document)
    except ConfigError:  # problems() has already reported this error
        return document, None, told
    text = f"{path}: version {facts.config_version}, cluster {facts.cluster_name!r}, {len(facts.nodes)} nodes"
    return document, facts, [*told, Finding(OK, topic, text)]


def _await_corosync_state(asked: Future[Ring], began: float) -> tuple[Ring | None, list[Finding]]:
    """Wait until the pending corosync query (`asked`) finishes.

    Return corosync's state (None on failure), and a finding that reports whether corosync responds.
    """
    try:
        ring = wait_for_result(asked, "corosync", began)
    except TimeoutError:
        return None, [Finding(ERROR, "corosync", timeout_text())]
    except LibraryUnavailable:
        return None, [Finding(ERROR, "corosync", "it does not run, or is not reachable from this process")]
    except CsError as error:
        return None, [Finding(ERROR, "corosync", f"the query failed: {error}")]
    return ring, [Finding(OK, "corosync", "running and responding")]


def _check_node_identity(found: Found) -> Iterator[Finding]:
    """Find this machine in the nodelist, and check that corosync runs with the node id of that entry."""
    if found.facts is None:
        return
    here = find_own_node_id(found.facts.nodes)
    entry = found.facts.node(here) if here is not None else None
    if entry is None:
        listed = ", ".join(address for node in found.facts.nodes for address in node.addresses[:1]) or "none"
        text = f"no address of this machine is in the nodelist ({listed})"
        yield Finding(ERROR, "node", text, found.settings.cluster.corosync_conf)
        return
    yield Finding(
        OK, "node", f"this is {found.node_name(entry.nodeid)}, id {entry.nodeid}, {entry.addresses[0]}, priority {entry.prio}"
    )
    name = found.cmap_value("totem.cluster_name")
    if name is not None and name != found.facts.cluster_name:
        text = f"corosync runs cluster {name}, the file says {found.facts.cluster_name or 'none'}"
        yield Finding(ERROR, "node", f"{text}: systemctl restart corosync")
    local = found.cmap_value("runtime.votequorum.this_node_id")
    if isinstance(local, int) and local != entry.nodeid:
        yield Finding(ERROR, "node", f"corosync runs as node {local}, but the addresses are those of node {entry.nodeid}")


def _check_corosync_accepts_file(found: Found) -> Iterator[Finding]:
    """Check that the corosync program on this machine accepts corosync.conf."""
    if found.document is None or found.facts is None or find_own_node_id(found.facts.nodes) is None:
        return  # other checks report an invalid file, or a machine that is not in the nodelist
    # A longer wait is for a dead name server, about which another check warns.
    if why := why_config_is_rejected(found.document.to_bytes(), remote_timeout_s()):
        yield Finding(ERROR, "corosync.conf", f"corosync would not start with this file: {why}", found.document.path)


def _check_cloud_ip_device(found: Found) -> Iterator[Finding]:
    """Check that the device of the cloud IP exists here."""
    address = found.settings.address
    if address is None:
        return
    where = f"{address.ip}/{address.prefix} on {address.device}"
    if network_device_exists(address.device):
        yield Finding(OK, "cloud IP", where)
    else:
        yield Finding(ERROR, "cloud IP", f"{where}: there is no such device on this node")


def _check_service_hooks(found: Found) -> Iterator[Finding]:
    """Check that the service's hooks are executable.

    The main hook is checked even if the service is a systemd unit, because the hook controls the unit.
    """
    service = found.settings.service
    if unit := service.systemd_unit():
        yield Finding(OK, "service", f"systemd unit {unit}")
    for name in ("hook", "moved", "relocate", "placed"):
        if (program := getattr(service, name)) is None:
            continue
        if why := trust.why_not_executable(program):
            yield Finding(ERROR, "service", f"{name}: {why}", program)
        else:
            yield Finding(OK, "service", f"{name} {program}")


def _check_agent_settings(found: Found) -> Iterator[Finding]:
    """Check the fence agents: the programs can be executed, the nodes exist, and other users cannot read the passwords."""
    settings = found.settings
    known = set[int | str]()
    for node in found.facts.nodes if found.facts is not None else ():
        known |= {node.nodeid, node.name}
    for agent in settings.agents:
        if why := trust.why_not_executable(agent.program):
            yield Finding(ERROR, "fence agent", why, agent.program)
        else:
            yield Finding(OK, "fence agent", f"{agent.program} for {', '.join(map(str, agent.nodes))}")
        if strange := [str(node) for node in agent.nodes if found.facts is not None and node not in known]:
            yield Finding(WARNING, "fence agent", f"no such node in the nodelist: {', '.join(strange)}", settings.path)
    if any(agent.options for agent in settings.own_agents()) and os.stat(settings.path).st_mode & 0o077:
        yield Finding(WARNING, "fence agent", "other users can read the agents' options: chmod 0600", settings.path)


def _check_permissions(found: Found) -> Iterator[Finding]:
    """Check whether users other than root could gain control of this node."""
    for level, topic, text, path in permissions.check_security(found.settings, found.document):
        yield Finding(level, topic, text, path)


def _check_lock_directory(found: Found) -> Iterator[Finding]:
    """Check that only root can remove lock files. Root must own the lock directory. If other users can write to the
    directory, it must have the sticky bit."""
    path = found.settings.locks.directory
    try:
        look = os.stat(path)
    except OSError as error:
        yield Finding(ERROR, "locks", error.strerror or str(error), path)
        return
    if not stat.S_ISDIR(look.st_mode):
        yield Finding(ERROR, "locks", "not a directory", path)
    elif look.st_uid != 0:
        yield Finding(ERROR, "locks", "the directory's owner is not root and could remove the lock files", path)
    elif look.st_mode & 0o022 and not look.st_mode & stat.S_ISVTX:
        yield Finding(ERROR, "locks", "the directory is writable by other users and not sticky: chmod +t, or 0755", path)
    else:
        yield Finding(OK, "locks", f"{path} is safe")


def _check_shared_key(found: Found) -> Iterator[Finding]:
    paths = (Path(found.settings.cluster.key_file), AUTHKEY)
    try:
        load_keys(paths)
    except ConfigError as error:
        yield Finding(ERROR, "key", error.why, error.path)
    else:
        yield Finding(OK, "key", f"{next(path for path in paths if path.exists())}")


def _check_corosync_drop_in(found: Found) -> Iterator[Finding]:
    """Check that corosync.service fetches the newest corosync.conf before it starts."""
    for directory in UNIT_DIRECTORIES:
        for path in sorted(Path(directory, "corosync.service.d").glob("*.conf")):
            if path.is_file() and "config pull" in path.read_text(errors="replace"):
                yield Finding(OK, "drop-in", str(path))
                return
    text = "corosync.service does not run `corolistener config pull` before it starts: install the drop-in of conf/"
    yield Finding(WARNING, "drop-in", f"{text}, or a node that missed a change will be unable to rejoin")


def _check_file_times(found: Found) -> Iterator[Finding]:
    """Report files whose timestamp is in the future. Either this node's clock is wrong now, or it was wrong when the files
    were written."""
    settings = found.settings
    now = time.time()
    paths = (settings.path, settings.cluster.corosync_conf, settings.cluster.key_file, settings.vmmgr.conf)
    ahead = {path: os.stat(path).st_mtime - now for path in paths if os.path.exists(path)}
    late = {path: seconds for path, seconds in ahead.items() if seconds > FUTURE_S}
    for path, seconds in late.items():
        yield Finding(WARNING, "clock", f"written {seconds:.0f} s in the future: one of the clocks is wrong", path)
    if not late:
        yield Finding(OK, "clock", f"none of {len(ahead)} files has a timestamp in the future")


def _check_writable_directories(found: Found) -> Iterator[Finding]:
    """Check that this node can create files in the directories that a master writes to. This check runs only as root."""
    if os.geteuid() == 0:
        for why in problems_here(Needs(required_directories(found.settings.locks.directory, found.settings.paths.state))):
            yield Finding(ERROR, "places", f"this node cannot be master: {why}")


CHECKS = (
    Check("quorum", check_ring.check_quorum),
    Check("node", _check_node_identity, "the resolver"),
    Check("versions", check_ring.check_config_versions),
    Check("versions", check_ring.check_other_nodes, "the other nodes"),
    Check("ports", ports.check_reachability, "the other nodes", noisy=True),
    Check("lease", check_ring.check_lease_times),
    Check("daemon", daemon.check_status),
    Check("corosync.conf", daemon.check_unapplied_edit),
    Check("corosync.conf", daemon.check_idle_token),
    Check("daemon", daemon.check_keeper_release),
    Check("cloud IP", daemon.check_stray_cloud_ip, "the kernel"),
    Check("corosync version", check_ring.check_corosync_version, "the program"),
    Check("names", check_ring.check_name_resolution, "the resolver"),
    Check("corosync.conf", _check_corosync_accepts_file, "the resolver"),
    Check("cloud IP", _check_cloud_ip_device),
    Check("service", _check_service_hooks),
    Check("database", database.check_local_setup, "systemd"),
    Check("database", database.check_requirements, "PostgreSQL"),
    Check("database", database.check_replication),
    Check("fence agent", _check_agent_settings),
    Check("fence agent", fencing.check_agent_levels),
    Check("fence agent", fencing.check_agent_coverage),
    Check(disk.TOPIC, disk.check_slots, "the heartbeat disk"),
    Check("failover", fencing.check_survivable_losses),
    Check(notify.TOPIC, notify.check_channels),
    Check("safety", _check_permissions),
    Check("locks", _check_lock_directory),
    Check(vmmanager.TOPIC, vmmanager.check_integration, "the daemon"),
    Check(xapi.TOPIC, xapi.check_config_files),
    Check("places", _check_writable_directories, grave=True),
    Check("room", host.check_run_space),
    Check("room", host.check_conf_replaceable),
    Check(shared_settings.TOPIC, shared_settings.check_versions_and_overrides, "the daemon"),
    Check("key", _check_shared_key),
    Check("drop-in", _check_corosync_drop_in),
    Check("systemd", host.check_units, "systemd"),
    Check("sleep", host.check_sleep, "systemd"),
    Check("machine", host.check_virtual_machine),
    Check("clock", _check_file_times),
)
