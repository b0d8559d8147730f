"""`database setup`: makes this node's PostgreSQL a replica of the service's database. A second run does what is left."""

import argparse
import hmac
import json
import os
import re
import signal
import socket
import struct
from functools import partial
from pathlib import Path

from corolistener.answers.status import Database, Status
from corolistener.cli.checks import check
from corolistener.cli.checks.findings import ERROR, WARNING
from corolistener.cli.common import modules, session
from corolistener.cli.common.waiting import Seen
from corolistener.cli.setup import steps
from corolistener.core.model import databases
from corolistener.effects.keys import keys
from corolistener.errors import ConfigError, RequestRefused
from corolistener.host import files, systemd, text_files
from corolistener.integrations.postgresql import provision, requirements
from corolistener.integrations.postgresql.directory import CONFIGURATIONS, Directory, read_text_or_empty
from corolistener.integrations.postgresql.provision import Step
from corolistener.settings import schema
from corolistener.settings.schema import Settings
from corolistener.text import database_text, vm_text
from corolistener.wire.control.frames import ADMIN

CREDENTIALS = struct.Struct("3i")


def run(args: argparse.Namespace) -> int:
    """Print the plan, carry it out, and wait until the server has its role. Raises RequestRefused, Failure, ClientError."""
    if os.geteuid() != 0:
        raise RequestRefused("not-permitted", "only root can set up the database: run this command as root")
    settings = schema.load(args.config)
    with session.open_reader(args.config) as daemon:
        status = daemon.status()
    if not status["quorate"]:
        why = "this node has no quorum, so it cannot know which node has the database"
        raise RequestRefused("no-quorum", f"{why}; `corolistener status` shows the way on")
    if any(node["id"] == status["node"]["id"] and node["replication"] is False for node in status["nodes"]):
        mend = f"`corolistener node edit {status['node']['id']} --replication on`"
        raise RequestRefused("refused", f"this node has `replication: off`: {mend}")
    data = _resolve_data_directory(args, settings)
    password = hmac.digest(keys.load_key(steps.key_paths(settings)), b"corolistener database password", "sha256").hex()
    with data.as_owner():
        addresses = [node["ip"] for node in status["nodes"]]
        joins = _must_replace_local_data(data, status, args.replace)
        wanted = provision.Wanted(password, addresses, joins, _synchronous_standby_names(args, status))
        plan = provision.plan_steps(data, wanted)
    ours = _settings_steps(settings, data)
    if not plan and not ours:
        print("this node is set up")
    elif steps.confirm_plan(args, [step.text for step in (*plan, *ours)]):
        with data.as_owner():
            for step in plan:
                step.do()
        data.unlock()
        for step in ours:
            step.do()
    else:
        return int(not args.dry_run)
    return 0 if args.dry_run else _await_role_and_check(args)


def _resolve_data_directory(args: argparse.Namespace, settings: Settings) -> Directory:
    """Return the data directory with the values that the settings have, or will get."""
    given = settings.database
    if args.directory and given.directory and os.path.abspath(args.directory) != os.path.normpath(given.directory):
        why = f"{settings.path} names another data directory, {given.directory}"
        raise RequestRefused("refused", f"{why}: use that one, or change [database] directory")
    data = Directory(given.directory or os.path.abspath(args.directory or _find_only_debian_cluster()))
    if not data.version and not data.debian_config_directory() and not given.directory:
        raise RequestRefused("refused", f"{data.path} is not a data directory of PostgreSQL: pg_createcluster makes one")
    if given.directory:
        data.unit = given.unit or ""
        data.port = str(given.port)
    else:
        data.unit = given.unit or _debian_unit_name(data)
        with data.as_owner():
            data.port = requirements.read_configured_setting(data, "port")
    data.user = given.user or provision.ROLE
    data.password_file = given.password_file or f"{data.owner.pw_dir}/corolistener.pgpass"
    return data


def _debian_unit_name(data: Directory) -> str:
    return (
        "postgresql@{}-{}.service".format(*data.debian_config_directory().split("/")[-2:])
        if data.debian_config_directory() and systemd.is_running()
        else ""
    )


def _find_only_debian_cluster() -> str:
    texts = (read_text_or_empty(str(path)) for path in sorted(Path(CONFIGURATIONS).glob("*/*/postgresql.conf")))
    found = [named[1] for text in texts if (named := re.search(r"(?m)^[ \t]*data_directory\s*+=?\s*+'(.*?)'", text))]
    if len(found) != 1:
        many = f"PostgreSQL has several clusters here: choose one with --directory ({', '.join(found)})"
        none = f"PostgreSQL has no cluster here: {modules.install_command('postgresql')}, or name its data with --directory"
        raise RequestRefused("refused", many if found else none)
    return found[0]


def _must_replace_local_data(data: Directory, status: Status, replace: bool) -> bool:
    """Return whether the local database must give way to the cluster's. Raises RequestRefused if it has tables,
    unless the user wants to `replace` it."""
    database = status["database"]
    system = data.system_identifier()
    if database is None or not system or data.has_marker("rewinding"):
        return False
    others = {it["system"]: it["empty"] for it in database["replicas"] if it["system"] and it["node"] != status["node"]["id"]}
    rivals = {database["system"]: False} if database["system"] else others
    if not rivals or system in rivals:
        return False
    if data.has_no_user_data() or all(rivals.values()):
        return data.has_no_user_data()
    if not replace:
        why = f"{data.path} has tables, but another node has the cluster's database"
        raise RequestRefused("refused", f"{why}: with --replace, this command stops the server and keeps its data aside")
    return True


def _synchronous_standby_names(args: argparse.Namespace, status: Status) -> str:
    """Return the value for synchronous_standby_names. A node takes it over from the others."""
    count = max(status["database"]["synchronous"] if status["database"] else 0, int(args.synchronous))
    return f"ANY {count} (*)" if count else ""


def _settings_steps(settings: Settings, data: Directory) -> list[Step]:
    given = settings.database
    values = {"directory": data.path, "unit": data.unit, "user": data.user, "password_file": data.password_file}
    missing: dict[str, object] = {key: value for key, value in values.items() if value and getattr(given, key) is None}
    missing |= {"port": int(data.port)} if int(data.port) != given.port else {}
    if not missing:
        return []
    write = Step(
        f"add {', '.join(missing)} to [database] in {settings.path}",
        partial(_add_database_settings, Path(settings.path), missing),
    )
    return [write, Step("reload the daemon", partial(_reload_daemon, settings.paths.run))]


def _add_database_settings(path: Path, values: dict[str, object]) -> None:
    """Add keys to the table [database]. The file is replaced only if the new text is valid."""
    path = path.resolve()
    text = text_files.decode(path.read_bytes(), str(path)) if path.exists() else ""
    lines = "".join(f"{key} = {json.dumps(value, ensure_ascii=False)}\n" for key, value in values.items())
    text, found = re.subn(
        r"(?m)^[ \t]*\[[ \t]*database[ \t]*\].*\n", lambda head: head[0] + lines, text.rstrip() + "\n", count=1
    )
    owner = files.owner_of(path.stat()) if path.exists() else files.Owner(0o600)
    trial = path.with_name(f".{path.name}.trial")
    files.write_atomically(
        trial, (text if found else f"{text}\n[database]\n{lines}").encode(), owner, path.with_name(f".{path.name}.new")
    )
    try:
        schema.load(str(trial))
    except ConfigError as error:
        trial.unlink()
        keys_ = "; ".join(lines.splitlines())
        raise ConfigError(str(path), 0, f"[database] cannot be added ({error.why}): add it by hand: {keys_}") from None
    trial.replace(path)


def _reload_daemon(run: str) -> None:
    """Send SIGHUP to the process that listens on the admin socket. This works with and without systemd."""
    with socket.socket(socket.AF_UNIX) as daemon:
        daemon.connect(f"{run}/{ADMIN}")
        pid, _, _ = CREDENTIALS.unpack(daemon.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size))
    if not pid:
        raise RequestRefused("failed", "the daemon runs in another pid namespace: reload it by hand")
    os.kill(pid, signal.SIGHUP)


def _await_role_and_check(args: argparse.Namespace) -> int:
    if status := steps.poll_status_until_done(
        args, _setup_progress, "`corolistener database status` and `corolistener check` show details"
    ):
        return status
    wrong = [
        f"  {each}" for each in check.run_checks(args.config) if each.topic == "database" and each.level in (WARNING, ERROR)
    ]
    print("\n".join(["`corolistener check` finds:", *wrong]) if wrong else "`corolistener check` finds nothing wrong")
    return 0


def _setup_progress(status: Status) -> Seen:
    """Return the progress of the setup. It ends when this node's server has its role, or cannot get it before other nodes are
    set up."""
    database = status["database"]
    replicas = {each["node"]: each for each in database["replicas"]} if database else {}
    me = replicas.get(status["node"]["id"])
    if me is None or database is None or me["state"] in (databases.UNKNOWN, databases.UNMANAGED):
        return Seen("waiting for the daemon")
    if me["state"] in (databases.PRIMARY, databases.STREAMING):
        role = "the primary" if me["state"] == databases.PRIMARY else "a standby"
        return Seen(f"this node's server is {role}{_next_nodes_hint(status, database)}", 0)
    promotes = status["role"] == "master" and me["system"] and not me["empty"]
    if _next_nodes_hint(status, database) and database["primary"] is None and not promotes:
        return Seen(f"this node is ready{_next_nodes_hint(status, database)}", 0)
    return Seen(f"this node's server: {database_text.describe_replica(me)}")


def _next_nodes_hint(status: Status, database: Database) -> str:
    names = vm_text.node_names(status["nodes"])
    rest = [
        vm_text.node_name(names, it["node"])
        for it in database["replicas"]
        if it["state"] in (databases.UNMANAGED, databases.ABSENT)
    ]
    return f"; now run `corolistener database setup` on {', '.join(rest)}" if rest else ""
