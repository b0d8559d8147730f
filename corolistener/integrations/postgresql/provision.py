"""The steps of `corolistener database setup` that concern PostgreSQL. Only the steps that are still needed are planned.

All functions run as the owner of the data (`Directory.as_owner`), and raise Failure.

| change | why |
|---|---|
| `manual` in start.conf | a server that starts with the machine could be a second primary |
| `listen_addresses = '*'` | the cloud IP comes and goes |
| `wal_log_hints`, `wal_keep_size` | otherwise each failover and each short absence costs a whole copy |
| no replication slots | a slot fills the primary's disk while its standby is away |
| a role, and lines in pg_hba.conf | for replication and pg_rewind, from the nodes and this node's networks |
| a password file | each node derives the password from the cluster's key |
"""

import base64
import hashlib
import hmac
import ipaddress
import os
import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from corolistener.integrations.postgresql import postmaster, programs, replaced_data, requirements, resync
from corolistener.integrations.postgresql.connection import Link
from corolistener.integrations.postgresql.contract import Failure
from corolistener.integrations.postgresql.directory import Directory, read_text_or_empty

ROLE = "corolistener"
NOTICE = "# Written by `corolistener database setup`."
ITERATIONS = 4096


class Step(NamedTuple):
    """One change. `text` describes it in the imperative."""

    text: str
    do: Callable[[], object]


class Wanted(NamedTuple):
    """The input of the setup.

    - `password`: used if there is no password file yet.
    - `addresses`: the addresses of all nodes.
    - `joins`: True if the cluster's database is elsewhere, and the local one gives way.
    - `synchronous`: a value for synchronous_standby_names, or '' to leave it.
    """

    password: str
    addresses: Sequence[str]
    joins: bool
    synchronous: str


def plan_steps(data: Directory, wanted: Wanted) -> list[Step]:
    """Return what is left to do, in order."""
    values = _settings_to_change(data, wanted.synchronous)
    found = [*_plan_manual_start(data), *_plan_password_file(data, wanted.password), *_plan_hba_rules(data, wanted.addresses)]
    if values:
        shown = ", ".join(f"{name} = '{value}'" for name, value in values.items())
        found.append(
            Step(
                f"set {shown} in {_own_conf_file_path(data) or data.path_inside('postgresql.auto.conf')}",
                partial(_write_settings, data, values),
            )
        )
    if wanted.joins:
        empty = data.has_no_user_data()
        text = (
            f"move the {'empty database' if empty else 'database with its tables'} to {data.path_beside('kept')}, to get a copy"
        )
        return [*found, Step(text, partial(_back_up_and_remove_data, data, empty))]
    found += _plan_replication_role(data, wanted.password)
    if postmaster.find_running_server(data) is not None:
        with Link.connect_local(data) as link:
            unapplied = set(requirements.insufficient_settings(requirements.read_active_settings(link))) - {"wal_keep_size"}
        if unapplied:
            found.append(
                Step("stop the server, which corolistener starts with the new settings", partial(postmaster.stop, data))
            )
        elif found:
            found.append(Step("make the server read its settings", partial(postmaster.reload_settings, data)))
    return found


def _replace_config_file(data: Directory, path: str, text: str) -> None:
    """Replace a configuration file, and keep its mode."""
    path = os.path.realpath(path)
    mode = os.stat(path).st_mode & 0o777 if os.path.exists(path) else 0o644
    data.run_with_root_fallback(partial(data.write_atomically, path, text, mode=mode))


def _plan_manual_start(data: Directory) -> Iterator[Step]:
    path = f"{data.debian_config_directory()}/start.conf"
    comments = [line for line in read_text_or_empty(path).splitlines() if line.startswith("#")]

    def write_start_conf() -> None:
        _replace_config_file(data, path, "\n".join([*comments, "manual", ""]))
        if data.unit:
            programs.run_systemctl("daemon-reload", within_s=None)

    if data.debian_config_directory() and not re.search(r"(?m)^[ \t]*manual\b", read_text_or_empty(path)):
        yield Step(f"write `manual` into {path}, because only corolistener may start the server", write_start_conf)


def _plan_password_file(data: Directory, password: str) -> Iterator[Step]:
    role = data.user.replace("\\", "\\\\").replace(":", "\\:")
    if not os.path.exists(data.password_file):
        write = partial(data.write_atomically, data.password_file, f"*:*:*:{role}:{password}\n")
        yield Step(
            f"write a password, derived from the cluster's key, into {data.password_file}",
            partial(data.run_with_root_fallback, write),
        )


def _plan_hba_rules(data: Directory, addresses: Sequence[str]) -> Iterator[Step]:
    """A standby reaches the cloud IP from an address that corosync.conf need not list, so `samenet` is needed too."""
    if not data.version and not data.debian_config_directory():
        return  # the file comes with the copy
    path = requirements.read_configured_setting(data, "hba_file")
    role = '"' + data.user.replace('"', '""') + '"'
    lines = [f"host postgres,replication {role} {each} scram-sha-256" for each in ("samenet", *map(_hba_address, addresses))]
    text = read_text_or_empty(path)
    if not text:
        raise Failure(f"{path} cannot be read by the user {data.owner.pw_name}")
    if missing := [line for line in lines if line not in text.splitlines()]:
        new = "\n".join([NOTICE, *missing, "", text])  # the first line that matches counts
        yield Step(f"let the role {data.user} connect from the nodes in {path}", partial(_replace_config_file, data, path, new))


def _hba_address(address: str) -> str:
    try:
        return str(ipaddress.ip_network(address))
    except ValueError:
        return f'"{address}"'  # a host name


def _settings_to_change(data: Directory, synchronous: str) -> dict[str, str]:
    if not data.version and not data.debian_config_directory():
        return {}
    now = {name: requirements.read_configured_setting(data, name) for name in requirements.SETTINGS}
    values = {name: requirements.SETTINGS[name].wanted for name in requirements.insufficient_settings(now)}
    if synchronous and not requirements.read_configured_setting(data, "synchronous_standby_names"):
        values["synchronous_standby_names"] = synchronous
    return values


def _own_conf_file_path(data: Directory) -> str:
    """Return the file for our settings in Debian's conf.d; '' if the server does not read that directory."""
    included = re.search(r"(?m)^[ \t]*include_dir\s*+=?\s*+'conf\.d'", read_text_or_empty(data.config_file_path()))
    return os.path.join(os.path.dirname(data.config_file_path()), "conf.d/corolistener.conf") if included else ""


def _write_settings(data: Directory, values: dict[str, str]) -> None:
    if path := _own_conf_file_path(data):
        lines = [
            line for line in read_text_or_empty(path).splitlines() or [NOTICE] if line.partition("=")[0].strip() not in values
        ]
        _replace_config_file(
            data, path, "".join(f"{line}\n" for line in (*lines, *(f"{name} = '{it}'" for name, it in values.items())))
        )
    # Without that file, or if a later one overrides it, postgresql.auto.conf has the last word.
    left = _settings_to_change(data, values.get("synchronous_standby_names", ""))
    if left and data.version:
        data.update_auto_conf(**left)


def _back_up_and_remove_data(data: Directory, empty: bool) -> None:
    data.lock()
    postmaster.stop(data)
    if empty and not data.has_no_user_data():
        raise Failure(f"{data.path} is not empty any more")
    replaced_data.require_room_for_backup(data)
    if empty:
        replaced_data.back_up_data(data, replaced_data.Loss(), "the empty database of the installation", in_place=False)
    else:
        replaced_data.back_up_data(
            data, replaced_data.Loss(None, None), "another database, replaced by `database setup`", in_place=False
        )
    resync.remove_data(data)


def _plan_replication_role(data: Directory, password: str) -> Iterator[Step]:
    """Standbys get the role from the primary."""
    if not data.version or data.has_marker("rewinding") or os.path.exists(data.path_inside("standby.signal")):
        return
    if postmaster.find_running_server(data) is not None:
        with Link.connect_local(data) as link:
            if link.query_value("select rolreplication or rolsuper from pg_roles where rolname = %s", data.user):
                return
    yield Step(f"create the role {data.user} for replication and pg_rewind", partial(_create_replication_role, data, password))


def _create_replication_role(data: Directory, derived: str) -> None:
    entries = [re.split(r"(?<!\\):", line, maxsplit=4) for line in read_text_or_empty(data.password_file).splitlines()]
    stored = [each[4] for each in entries if len(each) == 5 and each[3] in ("*", data.user)]
    password = re.sub(r"\\(.)", r"\1", stored[0]) if stored else derived
    role = '"' + data.user.replace('"', '""') + '"'
    # Before version 15, only a superuser may ask for the checkpoint that pg_rewind needs.
    rights = "grant pg_checkpoint, pg_read_all_stats to {}" if int(data.version) >= 15 else "alter role {} superuser"
    create = f"create role {role} login password '{_scram_verifier(password)}'"
    script = (
        f"set synchronous_commit = local; do $role$ begin {create}; exception when duplicate_object then null; end $role$;"
        f" alter role {role} replication; {rights.format(role)};"
        f" grant execute on function {', '.join(requirements.REWIND_FUNCTIONS)} to {role}"
    )
    if postmaster.find_running_server(data) is not None:
        with Link.connect_local(data) as link:
            link.execute(script)
        return
    options = ("-D", data.path, "-c", f"config_file={data.config_file_path()}", "-c", "exit_on_error=on")
    quiet = ("-c", "synchronous_commit=local", "-c", "log_min_error_statement=panic")
    ended = programs.run_postgresql_program(data, "postgres", "--single", *options, *quiet, "postgres", stdin=script + "\n")
    if ended.code:
        raise Failure(f"the role cannot be created: {ended.why}")


def _scram_verifier(password: str) -> str:
    """Return the SCRAM verifier (RFC 5802) of a password. The password itself would reach the log with `log_statement`."""
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(errors="surrogateescape"), salt, ITERATIONS)
    keys = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest(), hmac.digest(salted, b"Server Key", "sha256")
    return "SCRAM-SHA-256${}:{}${}:{}".format(ITERATIONS, *(base64.b64encode(each).decode() for each in (salt, *keys)))
