"""Checks the service's PostgreSQL database: each step of `database setup` on this node, and the replication of all nodes."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from corolistener.cli.checks import host
from corolistener.cli.checks.findings import ERROR, NOTE, OK, Finding, Found
from corolistener.cli.checks.time_limits import local_timeout_s
from corolistener.host import trust
from corolistener.host.programs import ENVIRONMENT
from corolistener.host.systemd import is_running
from corolistener.settings.schema import shipped_hook_path
from corolistener.text import database_text, vm_text


def check_local_setup(found: Found) -> Iterator[Finding]:
    """Check the setup of the service's PostgreSQL server.

    systemd must not start the server at boot, because the server could come up as a second primary.
    """
    database = found.settings.database
    if database.directory is None:
        return
    if why := trust.why_not_executable(database.hook):
        yield Finding(ERROR, "database", f"hook: {why}", database.hook)
    if not os.path.exists(database.directory):
        yield Finding(NOTE, "database", "there is no data yet: slaves copy it from the master", database.directory)
    start = Path("/etc/postgresql", *Path("/", database.directory).parts[-2:], "start.conf")
    if not is_running() and start.is_file() and "auto" in start.read_text(errors="replace").splitlines():
        yield Finding(ERROR, "database", "the server starts with the machine: write `manual` instead of `auto`", str(start))
    for unit, mend in _boot_units_with_remedies(database.directory, database.unit).items():
        if host.is_unit_enabled(unit):
            yield Finding(ERROR, "database", f"{unit} starts with the machine: {mend}")


def _boot_units_with_remedies(directory: str, unit: str | None) -> dict[str, str]:
    """Return the systemd units that could start PostgreSQL at boot, each with instructions on how to prevent this.

    Debian's own unit starts the server unless start.conf contains `manual`.
    """
    version, name = Path("/", directory).parts[-2:]
    own = {unit.removesuffix(".service"): f"`systemctl disable {unit}`"} if unit is not None else {}
    file = f"/etc/postgresql/{version}/{name}/start.conf"
    return {**own, f"postgresql@{version}-{name}": f"write `manual` into {file}, then `systemctl daemon-reload`"}


def check_requirements(found: Found) -> Iterator[Finding]:
    """Let the shipped hook check the server's settings and the role. It must act as the owner of the data, which needs root."""
    database = found.settings.database
    if database.directory is None or database.hook != shipped_hook_path("database") or os.geteuid() != 0:
        return
    if not os.path.exists(os.path.dirname(database.directory)):
        return
    facts = database.hook_facts()
    if (status := found.status) is not None:
        primary = status["database"]["primary"] if status["database"] else None
        address = next((node["ip"] for node in status["nodes"] if node["id"] == primary), "")
        facts |= {
            "address": status["node"]["address"],
            "primary": address and (found.settings.hook_facts()["cloud_ip"] or address),
        }
    environment = ENVIRONMENT | {f"COROLISTENER_{name.upper()}": value for name, value in facts.items()}
    words = (database.hook, "check")
    done = subprocess.run(words, env=environment, capture_output=True, errors="replace", timeout=local_timeout_s(), check=False)
    if done.returncode:
        yield Finding(ERROR, "database", done.stderr.strip().rpartition("\n")[2] or f"the hook ended with {done.returncode}")
        return
    yield from (Finding(level, "database", text) for level, text in json.loads(done.stdout))


def check_replication(found: Found) -> Iterator[Finding]:
    """Report the state and the lag of each server."""
    status = found.status
    if status is None or (database := status["database"]) is None:
        return
    names = vm_text.node_names(status["nodes"])
    for each in database["replicas"]:
        level = OK if each["state"] in ("primary", "streaming") else NOTE
        yield Finding(level, "database", f"{vm_text.node_name(names, each['node'])}: {database_text.describe_replica(each)}")
    if database["primary"] is not None and not database["synchronous"] and len(database["replicas"]) > 1:
        limit = found.settings.database.max_lag
        yield Finding(NOTE, "database", f"the replication is asynchronous: a failover can lose commits (max_lag is {limit})")
