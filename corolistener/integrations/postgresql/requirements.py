"""What replication needs from a node. The verb `check` reports it, and `corolistener database setup` provides it."""

import json
import os
import stat
from collections.abc import Callable, Iterator
from typing import NamedTuple

from corolistener.core.model.sizes import format_bytes
from corolistener.integrations.postgresql import postmaster, programs, replaced_data, survey
from corolistener.integrations.postgresql.connection import Link, NoAnswer, connection_string
from corolistener.integrations.postgresql.contract import Failure, fact_from_daemon
from corolistener.integrations.postgresql.directory import Directory
from corolistener.integrations.postgresql.upstream import LIMITS

OK = "ok"
NOTE = "note"
WARNING = "warning"
ERROR = "error"
SETUP = "`corolistener database setup`"
ANSWER_S = 0.7
"""`corolistener check` waits only about a second."""
REWIND_FUNCTIONS = (
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
)
Finding = tuple[str, str]


class Setting(NamedTuple):
    """A setting of the server. `enough` judges its value, `wanted` is what setup writes otherwise, and `or_else` says why."""

    enough: Callable[[str], bool]
    wanted: str
    level: str
    or_else: str


def _listens_on_all_addresses(addresses: str) -> bool:
    return bool({"*", "0.0.0.0", "::"} & {each.strip() for each in addresses.split(",")})


SETTINGS = {
    "listen_addresses": Setting(
        _listens_on_all_addresses, "*", ERROR, "the server does not listen on the cloud IP when it arrives"
    ),
    "wal_level": Setting("minimal".__ne__, "replica", ERROR, "nothing is replicated"),
    "max_wal_senders": Setting(lambda count: int(count) >= 10, "10", WARNING, "standbys, copies and checks may be refused"),
    "hot_standby": Setting("on".__eq__, "on", ERROR, "a standby cannot be compared with the others"),
    "wal_log_hints": Setting("on".__eq__, "on", WARNING, "a former primary needs a whole new copy"),
    "wal_keep_size": Setting("0".__ne__, "1GB", WARNING, "a standby needs a whole new copy after a short absence"),
}


def read_configured_setting(data: Directory, name: str) -> str:
    """Return the value that a setting has when the server starts next. Raises Failure."""
    ended = programs.run_postgresql_program(
        data, "postgres", "-C", name, "-D", data.path, "-c", f"config_file={data.config_file_path()}"
    )
    if ended.code:
        raise Failure(f"{data.config_file_path()}: {ended.why}")
    return ended.out.strip()


def read_active_settings(link: Link) -> dict[str, str]:
    """Return the settings that matter here, as a running server uses them."""
    names = (*SETTINGS, *LIMITS.values(), "data_checksums", "synchronous_standby_names", "synchronous_commit")
    return dict(link.execute("select name, setting from pg_settings where name in %s", names))


def insufficient_settings(values: dict[str, str]) -> list[str]:
    """Return the names of the settings whose values are not enough. Checksums do for pg_rewind what wal_log_hints does."""
    values = values | ({"wal_log_hints": "on"} if values.get("data_checksums") == "on" else {})
    return [name for name, setting in SETTINGS.items() if not setting.enough(values[name])]


def check(data: Directory) -> None:
    """Print the findings, as a JSON list of pairs of level and text."""
    print(json.dumps([*_password_file_findings(data), *_server_findings(data), *_kept_data_findings(data)]))


def _password_file_findings(data: Directory) -> Iterator[Finding]:
    if not data.password_file:
        return
    try:
        look = os.stat(data.password_file)
    except OSError as error:
        yield ERROR, f"password_file {data.password_file}: {error.strerror}: {SETUP} writes it"
        return
    if look.st_uid != data.owner.pw_uid or stat.S_IMODE(look.st_mode) & 0o077:
        yield ERROR, f"libpq ignores {data.password_file} unless it belongs to {data.owner.pw_name} and has mode 0600"
    else:
        yield OK, f"only {data.owner.pw_name} can read {data.password_file}"


def _server_findings(data: Directory) -> Iterator[Finding]:
    if not data.version or data.has_marker("rewinding"):
        return
    if data.cluster_system_identifier() not in ("", data.system_identifier()):
        mend = SETUP if data.has_no_user_data() else "`corolistener database rejoin`"
        yield ERROR, f"{data.path} is not a copy of the cluster's database: {mend} moves it aside, and the node gets one"
    if postmaster.find_running_server(data) is None:
        yield from _setting_findings({name: read_configured_setting(data, name) for name in SETTINGS})
        return
    try:
        with Link.connect_local(data, ANSWER_S) as link:
            values = read_active_settings(link)
            slots = link.execute("select slot_name from pg_replication_slots where not active and restart_lsn is not null")
    except NoAnswer as error:
        yield WARNING, f"the local server does not answer the user {data.owner.pw_name}: {error}"
        return
    yield from _setting_findings(values)
    for (slot,) in slots:
        yield WARNING, f"the unused slot {slot} keeps WAL until the disk is full: `select pg_drop_replication_slot('{slot}')`"
    for address in filter(None, dict.fromkeys((fact_from_daemon("ADDRESS"), fact_from_daemon("PRIMARY")))):
        yield from _access_findings(data, address, values)


def _setting_findings(values: dict[str, str]) -> Iterator[Finding]:
    for name in insufficient_settings(values):
        setting = SETTINGS[name]
        yield setting.level, f"{name} is '{values[name]}', so {setting.or_else}: {SETUP} sets '{setting.wanted}'"
    if not insufficient_settings(values):
        yield OK, f"the server's settings allow replication: {', '.join(SETTINGS)}"


def _access_findings(data: Directory, address: str, mine: dict[str, str]) -> Iterator[Finding]:
    """Try the role as a standby and pg_rewind would. This tests the password, pg_hba.conf and the role itself."""
    who = f"the role {data.user or data.owner.pw_name} at {address}"
    try:
        Link(connection_string(data, address, replication="true", application_name="corolistener"), ANSWER_S).close()
    except NoAnswer as error:
        yield WARNING if error.silent or error.starting else ERROR, f"{who} cannot replicate: {error}; see {SETUP} on that node"
        return
    try:
        with Link(connection_string(data, address, dbname="postgres"), ANSWER_S) as link:
            theirs = read_active_settings(link)
            allowed = "select bool_and(has_function_privilege(name, 'execute')) from unnest(%s) name"
            rewinds = link.query_value(allowed, list(REWIND_FUNCTIONS))
    except NoAnswer as error:
        yield WARNING, f"{who} cannot use the database postgres, which pg_rewind needs: {error}"
        return
    yield (OK, f"{who} can replicate and rewind") if rewinds else (WARNING, f"{who} may not run pg_rewind: see {SETUP}")
    for name in LIMITS.values():
        if mine[name] != theirs[name]:
            yield WARNING, f"{name} is {mine[name]} here and {theirs[name]} on the primary: a standby with less cannot replay"
    here, there = (
        survey.synchronous_standby_count(it["synchronous_standby_names"], it["synchronous_commit"]) for it in (mine, theirs)
    )
    if here != there:
        yield WARNING, f"commits would wait for {here} standbys here, but for {there} on the primary: make the settings equal"


def _kept_data_findings(data: Directory) -> Iterator[Finding]:
    for each in replaced_data.list_backups(data):
        commits = "an unknown number of" if each.transactions is None else each.transactions
        text = f"replaced data with {commits} commits of its own is kept in {each.path}: `corolistener database kept`"
        yield NOTE if each.transactions == 0 else WARNING, text
    if os.path.isdir(data.path):
        room = os.statvfs(data.path)
        if (free := room.f_bavail * room.f_frsize) < replaced_data.RESERVE:
            yield WARNING, f"only {format_bytes(free)} are free in {data.path}"
