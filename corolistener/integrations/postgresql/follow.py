"""The verbs `follow` and `rejoin`. Data is replaced only for a known reason, never just because it does not stream.

Known reasons are a history that has diverged, and WAL that the primary has removed. After any other failure the data stays, and
the node cannot become master until an operator has mended the cause.
"""

from contextlib import suppress

from corolistener.core.model import databases
from corolistener.core.model.databases import END, Server, fork_position
from corolistener.integrations.postgresql import postmaster, resync, survey, upstream
from corolistener.integrations.postgresql.connection import Link, NoAnswer
from corolistener.integrations.postgresql.contract import LATER, Failure, Unfit, fact_from_daemon, log_line
from corolistener.integrations.postgresql.directory import Directory


def follow(data: Directory, anew: bool = False) -> None:
    """Make the local server a standby of the primary. `anew`: replace the data, whatever it is. Raises Failure."""
    data.lock()
    if postmaster.accepts_writes(data):
        postmaster.stop(data)
    # The server starts before there is a primary, because the master compares it with its own before the promotion.
    address = fact_from_daemon("PRIMARY")
    damage = _start_or_report_damage(data, anew)
    primary = _query_primary(data, address)
    system = data.system_identifier()
    if not data.cluster_system_identifier() or system in ("", primary.system) or anew:
        data.store_cluster_identifier(primary.system)
    if not data.version:
        resync.copy_from_primary(data, primary)
    elif system not in ("", primary.system) and not data.has_marker("rewinding"):
        _replace_or_refuse_foreign_data(data, primary, anew)
    elif damage:
        _fail_if_new_copy(data, damage, anew or data.has_marker("rewinding"))
        resync.rewind_or_copy(data, primary, Server(), damage, rewinding=False)
    elif _stream_or_replace_data(data, primary, anew):
        return
    primary = _query_primary(data, address)
    with Link.connect_local(data, replication="database") as local:
        _stream_until_following(data, local, primary)


def rejoin(data: Directory) -> None:
    follow(data, anew=True)


def _start_or_report_damage(data: Directory, anew: bool) -> str:
    """Start the server if there is data. Returns why it does not start if new data would help. Otherwise raises Failure."""
    try:
        if data.version:
            _ensure_server_answers(data)
    except Failure as error:
        if not (anew or isinstance(error, postmaster.Damaged) or postmaster.lacks_wal(data)):
            raise
        return str(error)
    return ""


def _ensure_server_answers(data: Directory) -> None:
    server = postmaster.find_running_server(data)
    if server is not None and server.status != "starting":
        try:
            Link.connect_local(data, within_s=10).close()
        except NoAnswer as error:
            if not error.silent and server.status != "stopping":
                raise Failure(f"the local server refuses its owner: {error}", LATER if error.starting else 1) from None
            log_line(f"the server is restarted: {error}")
            postmaster.kill(data)
    postmaster.start_as_standby(data)


def _query_primary(data: Directory, address: str) -> Server:
    try:
        with Link.connect_remote(data, address) as link:
            found = survey.query_server(link, Server(address=address)).server
    except NoAnswer as error:
        refused = any(words in str(error) for words in ("FATAL", "password", "Network is unreachable"))
        raise Failure(f"the server at {address} does not answer" + f": {error}" * refused, LATER) from None
    if found.state != databases.PRIMARY:
        raise Failure(f"the server at {address} is not a primary yet", LATER)
    return found


def _replace_or_refuse_foreign_data(data: Directory, primary: Server, anew: bool) -> None:
    what = f"{data.path} contains another database (system identifier {data.system_identifier()})"
    if not anew:
        raise Failure(
            f"{what}, not a copy of the primary's ({primary.system}): `corolistener database rejoin` stops its server,"
            " keeps its data aside, and gets a copy"
        )
    resync.rewind_or_copy(data, primary._replace(history=()), Server(), what, rewinding=False)


def _fail_if_new_copy(data: Directory, why: str, anyway: bool) -> None:
    """Raise Failure if the data is a new copy. Another copy would fail in the same way, at every retry."""
    if data.has_marker("copied") and not anyway:
        raise Failure(f"the new copy does not work, `corolistener database rejoin` makes another: {why}")


def _stream_or_replace_data(data: Directory, primary: Server, anew: bool) -> bool:
    """Return True if the data follows the primary as it is. Otherwise replace it."""
    with Link.connect_local(data, replication="database") as local:
        me = survey.query_server(local, Server()).server
        why = "an operator asked for new data" if anew else _why_diverged(data, me, primary)
        if not why:
            try:
                _stream_until_following(data, local, primary)
            except Unfit as error:
                me = survey.query_server(local, Server()).server  # it may have replayed more meanwhile
                why = _why_diverged(data, me, primary) or str(error)
                _fail_if_new_copy(data, why, isinstance(error, upstream.WalRemoved))
            else:
                return True
        else:
            with suppress(NoAnswer):
                me = survey.wait_until_replayed(local, me).server
    resync.rewind_or_copy(data, primary, me, why, rewinding=me.replayed > fork_position(me.history, primary.history))
    return False


def _why_diverged(data: Directory, me: Server, primary: Server) -> str:
    """Return why this server has what the primary lacks; '' if it has not. Raises Failure if the primary is the stale one."""
    shared = fork_position(me.history, primary.history)
    mine = me.history[-1]
    theirs = primary.history[-1]
    if mine != theirs and (theirs in me.history or (theirs.tag and theirs.term < mine.term)):
        raise Failure(f"the server at {primary.address} has missed the last promotion, so this data is not replaced", LATER)
    if shared == END and me.replayed > primary.position:
        shared = _query_primary(data, primary.address).position  # under load, its first answer is old by now
    return f"this server has WAL that the server at {primary.address} lacks" if me.replayed > shared else ""


def _stream_until_following(data: Directory, local: Link, primary: Server) -> None:
    first: list[int] = []

    def is_following(me: survey.Answer) -> bool:
        if me.server.replayed > fork_position(me.server.history, primary.history):
            raise Unfit("this server has replayed WAL that the primary lacks")
        if me.server.state != databases.STREAMING or me.server.history != primary.history:
            return False
        first.append(me.server.replayed)
        held = me.blocked or me.waits.endswith("RecoveryApplyDelay")
        return me.server.replayed >= min(primary.position, first[0] + 1) or (held and me.server.position >= primary.position)

    upstream.stream_until(data, local, primary, is_following)
    data.remove_marker("copied")
