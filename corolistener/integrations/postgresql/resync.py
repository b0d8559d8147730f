"""Replaces data that cannot follow the primary: with pg_rewind if that is possible, else with a new copy."""

import json
import os
import shutil

from corolistener.core.model.databases import END, History, Server, fork_position
from corolistener.integrations.postgresql import kept, postmaster, programs, timelines, upstream
from corolistener.integrations.postgresql.connection import Link, NoAnswer, conninfo
from corolistener.integrations.postgresql.contract import Failure, say
from corolistener.integrations.postgresql.directory import Directory, entries, read, sync
from corolistener.integrations.postgresql.kept import Loss

STAGE = ".incoming"
"""pg_basebackup needs empty directories. A mount point is not empty and cannot be renamed, so it writes into this one."""
CHECKPOINT_S = 600
TABLESPACES = "select pg_tablespace_location(oid) from pg_tablespace where pg_tablespace_location(oid) like '/%'"


def replace(data: Directory, primary: Server, me: Server, why: str, rewinding: bool = True) -> None:
    """Replace the data and start the server. `me` has no position if the server does not answer. Raises Failure."""
    say(why)
    if data.marked("rewinding"):
        copy(data, primary)
        return
    history = me.history or timelines.on_disk(data)
    loss = _loss(data, history, me.position, _shared(history, me, primary))
    rewinding = rewinding and _rewindable(data, history, primary.history)
    # A rewind that discards no commit replaces nothing that a user wrote. Neither does the replacement of an unused copy.
    keeping = bool(loss.transactions) or not (data.marked("copied") or (rewinding and loss.transactions == 0))
    if keeping:
        kept.need_room(data)
    _reachable(data, primary.address)
    postmaster.stop(data)
    if keeping:
        kept.keep(data, loss, why, in_place=rewinding)
    data.mark("rewinding", durable=True)
    if loss.transactions != 0:
        say("discarded transactions={} bytes={}".format(*("unknown" if each is None else each for each in loss)))
    if not (rewinding and _rewind(data, primary)):
        copy(data, primary)


def _reachable(data: Directory, address: str) -> None:
    """Raise Failure, before anything is replaced, if the primary would not give us a copy."""
    try:
        Link(conninfo(data, address, replication="true", application_name="corolistener")).close()
    except NoAnswer as error:
        raise Failure(f"the server at {address} refuses replication: {error}") from None


def _shared(history: History, me: Server, primary: Server) -> int:
    """Return the position up to which the primary has this server's WAL."""
    shared = fork_position(history, primary.history)
    return shared if shared < END or not me.position else min(me.position, primary.position)


def _loss(data: Directory, history: History, position: int, shared: int) -> Loss:
    """Count the commits after `shared`. `position` is 0 if the end of this server's WAL is unknown."""
    if 0 < position <= shared:
        return Loss()
    lost = position - shared if position and shared else None
    if not 0 < shared < END:
        return Loss(None, lost)
    ends = (*(each.begins for each in history[1:]), position or END)
    counts = [_commits(data, each.timeline, max(shared, each.begins), end) for each, end in zip(history, ends, strict=True)]
    return Loss(None if None in counts else sum(filter(None, counts)), lost)


def _commits(data: Directory, timeline: int, start: int, end: int) -> int | None:
    if end <= start:
        return 0
    names = [name for name in entries(data.inside("pg_wal")) if timelines.SEGMENT.fullmatch(name)]
    if not names:
        return None
    segment = os.path.getsize(data.inside("pg_wal", names[0]))

    def file(at: int) -> str:
        return f"{timeline:08X}{at >> 32:08X}{(at & 0xFFFFFFFF) // (segment or 1):08X}"

    # Name the files. Otherwise pg_waldump reads the segment size from an arbitrary file, and fails if that file is unused.
    last = max((name for name in names if file(start) <= name <= file(end - 1)), default="")
    words = ("--path", data.inside("pg_wal"), "--start", timelines.lsn(start), "--stats=record", file(start), last)
    ended = programs.postgresql(data, "pg_waldump", *words)  # it also fails at the normal end of the WAL
    table = ended.out.splitlines()
    if not any(line.startswith("Total") for line in table):
        # A record that was cut off is the only thing after `start`.
        return 0 if last and "could not find a valid record" in ended.err else None
    return sum(int(line.split()[1]) for line in table if line.startswith("Transaction/COMMIT"))


def _rewindable(data: Directory, mine: History, theirs: History) -> bool:
    """Return whether pg_rewind would find the right fork. It takes timelines with equal numbers for the same."""
    bare = [tuple(each._replace(term=0, tag="") for each in history) for history in (mine, theirs)]
    if not mine or mine[-1].timeline == theirs[-1].timeline or fork_position(*bare) != fork_position(mine, theirs):
        return False
    control = {" ".join(line.split()) for line in programs.postgresql(data, "pg_controldata", data.path).out.splitlines()}
    return "wal_log_hints setting: on" in control or "Data page checksum version: 0" not in control


def _rewind(data: Directory, primary: Server) -> bool:
    source = conninfo(data, primary.address, dbname="postgres")
    try:
        # Until its first checkpoint, a promoted server shows pg_rewind the old timeline, and pg_rewind finds nothing to do.
        with Link(source) as link:
            link.rows("checkpoint", within_s=CHECKPOINT_S)
    except NoAnswer as error:
        say(f"pg_rewind is not possible: {error}")
        return False
    options = () if os.path.dirname(data.config()) == data.path else (f"--config-file={data.config()}",)
    _remember_links(data)
    ended = programs.postgresql(data, "pg_rewind", f"--target-pgdata={data.path}", f"--source-server={source}", *options)
    if ended.code or "no rewind required" in ended.err:
        say(f"pg_rewind did not help: {ended.why}")
        return False
    _release(data, primary)
    say("pg_rewind has removed all changes that only this server had")
    postmaster.start(data)
    return True


def _remember_links(data: Directory) -> dict[str, str]:
    """Return the places of the data. They are also stored in the marker, because a copy may end after it removed the links."""
    try:
        found = dict(json.loads(read(data.beside("rewinding"))))
    except (ValueError, TypeError):
        found = kept.places(data)
        data.mark("rewinding", json.dumps(found), durable=True)
    return found


def copy(data: Directory, primary: Server) -> None:
    """Fill the directory with a copy of the primary's, and start the server. Data that is here must have been kept."""
    say("a new copy is made")
    _reachable(data, primary.address)
    if not data.marked("rewinding") and entries(data.path):
        raise Failure(f"{data.path} holds files but no database: move them away, and this node gets a copy")
    postmaster.kill(data)
    kept.finish(data)
    data.make(data.path)
    data.privileged(lambda: os.lchown(os.path.realpath(data.path), data.owner.pw_uid, data.owner.pw_gid))
    os.chmod(data.path, 0o750 if os.stat(data.path).st_mode & 0o777 == 0o750 else 0o700)
    with Link.remote(data, primary.address) as link:
        locations = [location for (location,) in link.rows(TABLESPACES)] if link.sql else []
    wal = remove(data)
    for stage in _fetch(data, primary.address, locations, wal):
        _unstage(stage)
    _relink(data)
    data.mark("copied", durable=True)
    _release(data, primary)
    postmaster.start(data)


def _fetch(data: Directory, address: str, locations: list[str], wal: str | None) -> list[str]:
    """Run pg_basebackup. Returns the directories that it has filled."""
    stages = [os.path.join(each, STAGE) for each in (data.path, *locations, *filter(None, [wal]))]
    for location in locations:
        data.make(location)
    for stage in stages:
        shutil.rmtree(stage, ignore_errors=True)
    words = ["--tablespace-mapping=" + "=".join(p.replace("=", r"\=") for p in (each, f"{each}/{STAGE}")) for each in locations]
    words += [f"--waldir={wal}/{STAGE}"] if wal else []
    # With a slot, pg_basebackup would confirm synchronous commits, which are lost if the copy does not finish.
    words += ["--wal-method=stream", "--no-slot", "--checkpoint=fast", "--no-manifest", "--no-password"]
    source = conninfo(data, address, tcp_user_timeout="10000", keepalives_idle="5", keepalives_interval="1")
    ended = programs.postgresql(data, "pg_basebackup", "--pgdata", stages[0], "--dbname", source, *words)
    if ended.code:
        raise Failure(ended.why)
    return stages


def _relink(data: Directory) -> None:
    for link in (data.inside("pg_wal"), *(data.inside("pg_tblspc", oid) for oid in entries(data.inside("pg_tblspc")))):
        if os.path.islink(link) and (target := os.readlink(link)).endswith(f"/{STAGE}"):
            os.unlink(link)
            os.symlink(os.path.dirname(target), link)
            sync(os.path.dirname(link))


def remove(data: Directory) -> str | None:
    """Remove the data, which must have been kept. Returns the directory to which pg_wal was linked."""
    places = _remember_links(data)
    for name, path in places.items():
        if name.startswith("tablespace"):
            shutil.rmtree(path, ignore_errors=True)
        else:
            _clear(path)
    return places.get("data/pg_wal")


def _clear(path: str) -> None:
    for each in (os.path.join(path, name) for name in entries(path)):
        shutil.rmtree(each) if os.path.isdir(each) and not os.path.islink(each) else os.unlink(each)


def _unstage(stage: str) -> None:
    parent = os.path.dirname(stage)
    for name in entries(stage):
        if entries(os.path.join(parent, name)):
            raise Failure(f"{parent}/{name} is in the way of the copy, and is not a part of this database: move it away")
        os.rename(os.path.join(stage, name), os.path.join(parent, name))
    os.rmdir(stage)
    sync(parent)


def _release(data: Directory, primary: Server) -> None:
    """Make new data usable. It came with the primary's postgresql.auto.conf, which may point to this very node."""
    upstream.point(data, primary.address, primary_slot_name=None)
    data.write(data.inside("standby.signal"))
    data.unmark("rewinding")
