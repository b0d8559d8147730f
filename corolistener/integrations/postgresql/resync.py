"""Replaces data that cannot follow the primary: with pg_rewind if that is possible, else with a new copy."""

import json
import os
import shutil

from corolistener.core.model.databases import END, History, Server, fork_position
from corolistener.integrations.postgresql import postmaster, programs, replaced_data, timelines, upstream
from corolistener.integrations.postgresql.connection import Link, NoAnswer, connection_string
from corolistener.integrations.postgresql.contract import Failure, log_line
from corolistener.integrations.postgresql.directory import Directory, fsync_path, list_directory, read_text_or_empty
from corolistener.integrations.postgresql.replaced_data import Loss

STAGE = ".incoming"
"""pg_basebackup needs empty directories. A mount point is not empty and cannot be renamed, so it writes into this one."""
CHECKPOINT_S = 600
TABLESPACES = "select pg_tablespace_location(oid) from pg_tablespace where pg_tablespace_location(oid) like '/%'"


def rewind_or_copy(data: Directory, primary: Server, me: Server, why: str, rewinding: bool = True) -> None:
    """Replace the data and start the server. `me` has no position if the server does not answer. Raises Failure."""
    log_line(why)
    if data.has_marker("rewinding"):
        copy_from_primary(data, primary)
        return
    history = me.history or timelines.read_history_from_disk(data)
    loss = _measure_loss(data, history, me.position, _shared_wal_end(history, me, primary))
    rewinding = rewinding and _can_rewind(data, history, primary.history)
    # A rewind that discards no commit replaces nothing that a user wrote. Neither does the replacement of an unused copy.
    keeping = bool(loss.transactions) or not (data.has_marker("copied") or (rewinding and loss.transactions == 0))
    if keeping:
        replaced_data.require_room_for_backup(data)
    _require_replication_access(data, primary.address)
    postmaster.stop(data)
    if keeping:
        replaced_data.back_up_data(data, loss, why, in_place=rewinding)
    data.write_marker("rewinding", durable=True)
    if loss.transactions != 0:
        log_line("discarded transactions={} bytes={}".format(*("unknown" if each is None else each for each in loss)))
    if not (rewinding and _rewind_and_start(data, primary)):
        copy_from_primary(data, primary)


def _require_replication_access(data: Directory, address: str) -> None:
    """Raise Failure, before anything is replaced, if the primary would not give us a copy."""
    try:
        Link(connection_string(data, address, replication="true", application_name="corolistener")).close()
    except NoAnswer as error:
        raise Failure(f"the server at {address} refuses replication: {error}") from None


def _shared_wal_end(history: History, me: Server, primary: Server) -> int:
    """Return the position up to which the primary has this server's WAL."""
    shared = fork_position(history, primary.history)
    return shared if shared < END or not me.position else min(me.position, primary.position)


def _measure_loss(data: Directory, history: History, position: int, shared: int) -> Loss:
    """Count the commits after `shared`. `position` is 0 if the end of this server's WAL is unknown."""
    if 0 < position <= shared:
        return Loss()
    lost = position - shared if position and shared else None
    if not 0 < shared < END:
        return Loss(None, lost)
    ends = (*(each.begins for each in history[1:]), position or END)
    counts = [
        _count_commits(data, each.timeline, max(shared, each.begins), end) for each, end in zip(history, ends, strict=True)
    ]
    return Loss(None if None in counts else sum(filter(None, counts)), lost)


def _count_commits(data: Directory, timeline: int, start: int, end: int) -> int | None:
    """Return the number of commits between two WAL positions of a timeline, or None if it is unknown."""
    if end <= start:
        return 0
    names = [name for name in list_directory(data.path_inside("pg_wal")) if timelines.SEGMENT.fullmatch(name)]
    if not names:
        return None
    segment = os.path.getsize(data.path_inside("pg_wal", names[0]))

    def wal_file_name(at: int) -> str:
        return f"{timeline:08X}{at >> 32:08X}{(at & 0xFFFFFFFF) // (segment or 1):08X}"

    # Name the files. Otherwise pg_waldump reads the segment size from an arbitrary file, and fails if that file is unused.
    last = max((name for name in names if wal_file_name(start) <= name <= wal_file_name(end - 1)), default="")
    words = (
        "--path",
        data.path_inside("pg_wal"),
        "--start",
        timelines.format_lsn(start),
        "--stats=record",
        wal_file_name(start),
        last,
    )
    ended = programs.run_postgresql_program(data, "pg_waldump", *words)  # it also fails at the normal end of the WAL
    table = ended.out.splitlines()
    if not any(line.startswith("Total") for line in table):
        # A record that was cut off is the only thing after `start`.
        return 0 if last and "could not find a valid record" in ended.err else None
    return sum(int(line.split()[1]) for line in table if line.startswith("Transaction/COMMIT"))


def _can_rewind(data: Directory, mine: History, theirs: History) -> bool:
    """Return whether pg_rewind would find the right fork. It takes timelines with equal numbers for the same."""
    bare = [tuple(each._replace(term=0, tag="") for each in history) for history in (mine, theirs)]
    if not mine or mine[-1].timeline == theirs[-1].timeline or fork_position(*bare) != fork_position(mine, theirs):
        return False
    control = {
        " ".join(line.split()) for line in programs.run_postgresql_program(data, "pg_controldata", data.path).out.splitlines()
    }
    return "wal_log_hints setting: on" in control or "Data page checksum version: 0" not in control


def _rewind_and_start(data: Directory, primary: Server) -> bool:
    source = connection_string(data, primary.address, dbname="postgres")
    try:
        # Until its first checkpoint, a promoted server shows pg_rewind the old timeline, and pg_rewind finds nothing to do.
        with Link(source) as link:
            link.execute("checkpoint", within_s=CHECKPOINT_S)
    except NoAnswer as error:
        log_line(f"pg_rewind is not possible: {error}")
        return False
    options = () if os.path.dirname(data.config_file_path()) == data.path else (f"--config-file={data.config_file_path()}",)
    _load_or_store_data_places(data)
    ended = programs.run_postgresql_program(
        data, "pg_rewind", f"--target-pgdata={data.path}", f"--source-server={source}", *options
    )
    if ended.code or "no rewind required" in ended.err:
        log_line(f"pg_rewind did not help: {ended.why}")
        return False
    _configure_as_standby(data, primary)
    log_line("pg_rewind has removed all changes that only this server had")
    postmaster.start_as_standby(data)
    return True


def _load_or_store_data_places(data: Directory) -> dict[str, str]:
    """Return the places of the data. They are also stored in the marker, because a copy may end after it removed the links."""
    try:
        found = dict(json.loads(read_text_or_empty(data.path_beside("rewinding"))))
    except (ValueError, TypeError):
        found = replaced_data.data_directories(data)
        data.write_marker("rewinding", json.dumps(found), durable=True)
    return found


def copy_from_primary(data: Directory, primary: Server) -> None:
    """Fill the directory with a copy of the primary's, and start the server. Data that is here must have been kept."""
    log_line("a new copy is made")
    _require_replication_access(data, primary.address)
    if not data.has_marker("rewinding") and list_directory(data.path):
        raise Failure(f"{data.path} holds files but no database: move them away, and this node gets a copy")
    postmaster.kill(data)
    replaced_data.finalize_backup(data)
    data.ensure_owned_directory(data.path)
    data.run_with_root_fallback(lambda: os.lchown(os.path.realpath(data.path), data.owner.pw_uid, data.owner.pw_gid))
    os.chmod(data.path, 0o750 if os.stat(data.path).st_mode & 0o777 == 0o750 else 0o700)
    with Link.connect_remote(data, primary.address) as link:
        locations = [location for (location,) in link.execute(TABLESPACES)] if link.sql else []
    wal = remove_data(data)
    for stage in _run_pg_basebackup(data, primary.address, locations, wal):
        _move_out_of_staging(stage)
    _point_links_out_of_staging(data)
    data.write_marker("copied", durable=True)
    _configure_as_standby(data, primary)
    postmaster.start_as_standby(data)


def _run_pg_basebackup(data: Directory, address: str, locations: list[str], wal: str | None) -> list[str]:
    """Run pg_basebackup. Returns the directories that it has filled."""
    stages = [os.path.join(each, STAGE) for each in (data.path, *locations, *filter(None, [wal]))]
    for location in locations:
        data.ensure_owned_directory(location)
    for stage in stages:
        shutil.rmtree(stage, ignore_errors=True)
    words = ["--tablespace-mapping=" + "=".join(p.replace("=", r"\=") for p in (each, f"{each}/{STAGE}")) for each in locations]
    words += [f"--waldir={wal}/{STAGE}"] if wal else []
    # With a slot, pg_basebackup would confirm synchronous commits, which are lost if the copy does not finish.
    words += ["--wal-method=stream", "--no-slot", "--checkpoint=fast", "--no-manifest", "--no-password"]
    source = connection_string(data, address, tcp_user_timeout="10000", keepalives_idle="5", keepalives_interval="1")
    ended = programs.run_postgresql_program(data, "pg_basebackup", "--pgdata", stages[0], "--dbname", source, *words)
    if ended.code:
        raise Failure(ended.why)
    return stages


def _point_links_out_of_staging(data: Directory) -> None:
    for link in (
        data.path_inside("pg_wal"),
        *(data.path_inside("pg_tblspc", oid) for oid in list_directory(data.path_inside("pg_tblspc"))),
    ):
        if os.path.islink(link) and (target := os.readlink(link)).endswith(f"/{STAGE}"):
            os.unlink(link)
            os.symlink(os.path.dirname(target), link)
            fsync_path(os.path.dirname(link))


def remove_data(data: Directory) -> str | None:
    """Remove the data, which must have been kept. Returns the directory to which pg_wal was linked."""
    places = _load_or_store_data_places(data)
    for name, path in places.items():
        if name.startswith("tablespace"):
            shutil.rmtree(path, ignore_errors=True)
        else:
            _empty_directory(path)
    return places.get("data/pg_wal")


def _empty_directory(path: str) -> None:
    for each in (os.path.join(path, name) for name in list_directory(path)):
        shutil.rmtree(each) if os.path.isdir(each) and not os.path.islink(each) else os.unlink(each)


def _move_out_of_staging(stage: str) -> None:
    parent = os.path.dirname(stage)
    for name in list_directory(stage):
        if list_directory(os.path.join(parent, name)):
            raise Failure(f"{parent}/{name} is in the way of the copy, and is not a part of this database: move it away")
        os.rename(os.path.join(stage, name), os.path.join(parent, name))
    os.rmdir(stage)
    fsync_path(parent)


def _configure_as_standby(data: Directory, primary: Server) -> None:
    """Make new data usable. It came with the primary's postgresql.auto.conf, which may point to this very node."""
    upstream.set_primary_conninfo(data, primary.address, primary_slot_name=None)
    data.write_atomically(data.path_inside("standby.signal"))
    data.remove_marker("rewinding")
