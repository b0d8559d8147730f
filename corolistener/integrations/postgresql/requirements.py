"""What replication needs from a node. The verb `check` reports it, and `corolistener database setup` provides it."""

import json
import os
import stat
from collections.abc import Callable, Iterator
from typing import NamedTuple

from corolistener.core.model.databases import format_bytes
from corolistener.integrations.postgresql import kept, postmaster, programs, survey
from corolistener.integrations.postgresql.connection import Link, NoAnswer, conninfo
from corolistener.integrations.postgresql.contract import Failure, fact
from corolistener.integrations.postgresql.directory import Directory
from corolistener.integrations.postgresql.upstream import LIMITS

OK, NOTE, WARNING, ERROR = "ok", "note", "warning", "error"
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


def _everywhere(addresses: str) -> bool:
    return bool({"*", "0.0.0.0", "::"} & {each.strip() for each in addresses.split(",")})


SETTINGS = {
    "listen_addresses": Setting(_everywhere, "*", ERROR, "the server does not listen on the cloud IP when it arrives"),
    "wal_level": Setting("minimal".__ne__, "replica", ERROR, "nothing is replicated"),
    "max_wal_senders": Setting(lambda count: int(count) >= 10, "10", WARNING, "standbys, copies and checks may be refused"),
    "hot_standby": Setting("on".__eq__, "on", ERROR, "a standby cannot be compared with the others"),
    "wal_log_hints": Setting("on".__eq__, "on", WARNING, "a former primary needs a whole new copy"),
    "wal_keep_size": Setting("0".__ne__, "1GB", WARNING, "a standby needs a whole new copy after a short absence"),
}


def configured(data: Directory, name: str) -> str:
    """Return the value that a setting has when the server starts next. Raises Failure."""
    ended = programs.postgresql(data, "postgres", "-C", name, "-D", data.path, "-c", f"config_file={data.config()}")
    if ended.code:
        raise Failure(f"{data.config()}: {ended.why}")
    return ended.out.strip()


def in_force(link: Link) -> dict[str, str]:
    """Return the settings that matter here, as a running server uses them."""
    names = (*SETTINGS, *LIMITS.values(), "data_checksums", "synchronous_standby_names", "synchronous_commit")
    return dict(link.rows("select name, setting from pg_settings where name in %s", names))


def lacking(values: dict[str, str]) -> list[str]:
    """Return the names of the settings whose values are not enough. Checksums do for pg_rewind what wal_log_hints does."""
    values = values | ({"wal_log_hints": "on"} if values.get("data_checksums") == "on" else {})
    return [name for name, setting in SETTINGS.items() if not setting.enough(values[name])]


def check(data: Directory) -> None:
    """Print the findings, as a JSON list of pairs of level and text."""
    print(json.dumps([*_password(data), *_server(data), *_kept(data)]))


def _password(data: Directory) -> Iterator[Finding]:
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


def _server(data: Directory) -> Iterator[Finding]:
    if not data.version or data.marked("rewinding"):
        return
    if data.cluster_system() not in ("", data.system()):
        mend = SETUP if data.empty() else "`corolistener database rejoin`"
        yield ERROR, f"{data.path} is not a copy of the cluster's database: {mend} moves it aside, and the node gets one"
    if postmaster.running(data) is None:
        yield from _settings({name: configured(data, name) for name in SETTINGS})
        return
    try:
        with Link.local(data, ANSWER_S) as link:
            values = in_force(link)
            slots = link.rows("select slot_name from pg_replication_slots where not active and restart_lsn is not null")
    except NoAnswer as error:
        yield WARNING, f"the local server does not answer the user {data.owner.pw_name}: {error}"
        return
    yield from _settings(values)
    for (slot,) in slots:
        yield WARNING, f"the unused slot {slot} keeps WAL until the disk is full: `select pg_drop_replication_slot('{slot}')`"
    for address in filter(None, dict.fromkeys((fact("ADDRESS"), fact("PRIMARY")))):
        yield from _access(data, address, values)


def _settings(values: dict[str, str]) -> Iterator[Finding]:
    for name in lacking(values):
        setting = SETTINGS[name]
        yield setting.level, f"{name} is '{values[name]}', so {setting.or_else}: {SETUP} sets '{setting.wanted}'"
    if not lacking(values):
        yield OK, f"the server's settings allow replication: {', '.join(SETTINGS)}"


def _access(data: Directory, address: str, mine: dict[str, str]) -> Iterator[Finding]:
    """Try the role as a standby and pg_rewind would. This tests the password, pg_hba.conf and the role itself."""
    who = f"the role {data.user or data.owner.pw_name} at {address}"
    try:
        Link(conninfo(data, address, replication="true", application_name="corolistener"), ANSWER_S).close()
    except NoAnswer as error:
        yield WARNING if error.silent or error.starting else ERROR, f"{who} cannot replicate: {error}; see {SETUP} on that node"
        return
    try:
        with Link(conninfo(data, address, dbname="postgres"), ANSWER_S) as link:
            theirs = in_force(link)
            allowed = "select bool_and(has_function_privilege(name, 'execute')) from unnest(%s) name"
            rewinds = link.value(allowed, list(REWIND_FUNCTIONS))
    except NoAnswer as error:
        yield WARNING, f"{who} cannot use the database postgres, which pg_rewind needs: {error}"
        return
    yield (OK, f"{who} can replicate and rewind") if rewinds else (WARNING, f"{who} may not run pg_rewind: see {SETUP}")
    for name in LIMITS.values():
        if mine[name] != theirs[name]:
            yield WARNING, f"{name} is {mine[name]} here and {theirs[name]} on the primary: a standby with less cannot replay"
    here, there = (survey.confirmations(it["synchronous_standby_names"], it["synchronous_commit"]) for it in (mine, theirs))
    if here != there:
        yield WARNING, f"commits would wait for {here} standbys here, but for {there} on the primary: make the settings equal"


def _kept(data: Directory) -> Iterator[Finding]:
    for each in kept.listed(data):
        commits = "an unknown number of" if each.transactions is None else each.transactions
        text = f"replaced data with {commits} commits of its own is kept in {each.path}: `corolistener database kept`"
        yield NOTE if each.transactions == 0 else WARNING, text
    if os.path.isdir(data.path):
        room = os.statvfs(data.path)
        if (free := room.f_bavail * room.f_frsize) < kept.RESERVE:
            yield WARNING, f"only {format_bytes(free)} are free in {data.path}"
