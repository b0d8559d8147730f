"""`config pull`: fetches the newest corosync.conf from the other nodes before corosync starts. The protocol: wire/pull.

A node that rejoins the cluster queries all other nodes in its local corosync.conf, on all ring addresses at once. Answers must
be authenticated with the shared key. The answer with the highest version wins. If no node answers in time, corosync starts with
the local file. This is normal when all nodes start together.

A new node has no corosync.conf and no key. It asks one member (`--from`). To authenticate, the new node needs either a copy of
the key or a token that `corolistener node add` printed on that member. If a token is used, the member sends the keys, but only
once. The token proves that the operator wants this machine to join. So any earlier file, such as the distribution's default, is
saved as an old version and replaced, even if it belongs to another cluster.
"""

import asyncio
import itertools
import os
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from pathlib import Path

from corolistener.confchange.reading import cluster_from_facts
from corolistener.core.model.config import ConfigId
from corolistener.coroconf.facts import Facts, read_facts
from corolistener.coroconf.tree import encoded, parse
from corolistener.effects.keys.keys import KEY_PATHS, install_keys, load_key
from corolistener.effects.peer import removal, settings_files
from corolistener.errors import ConfigError, PeerError, RequestRefused
from corolistener.host.corosync_conf import Versions
from corolistener.host.local_node import find_own_node_id, own_addresses
from corolistener.host.resolver import resolve_ring_addresses
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId
from corolistener.wire import pull as wire

TIMEOUT_S = 5.0
"""Timeout of a pull. It limits how long this node's startup is delayed if no other node answers."""
REACH_S = 1.2
"""How long the pull before corosync's start waits for a node that may be off: enough for one lost packet."""
DEAD_MS = 10_000
"""TCP timeout while we wait for a reply: if the node sends no packet for this time, the connection is treated as closed."""
CLOSED = "the connection was closed"
"""Error text for a connection that closed without a reply. The other node may have changed the nodelist nevertheless."""
TOO_OLD = "its release is too old: upgrade it"
"""Error text for a server that offers only version 1 of the protocol."""


class TermsFirst(Exception):
    """The member has answered a pull that `asks_terms` with its terms. Nothing has changed."""

    def __init__(self, terms: wire.Terms) -> None:
        super().__init__(terms)
        self.terms = terms


class Pulled(Enum):
    """The result of `config pull`. An administrator must intervene only if the result is REFUSED."""

    INSTALLED = "installed"
    CURRENT = "current"
    UNANSWERED = "unanswered"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class Newcomer:
    """Describes this machine when it asks to join a cluster.

    - `ring`: the machine's ring addresses, one per link. If empty, the source address of the request is used.
    - `corosync`: the installed version of corosync.
    """

    ring: tuple[str, ...]
    name: str
    corosync: str

    def to_wire(self, asks_from: str) -> wire.Newcomer:
        """Convert to the wire format. If `ring` is empty, `asks_from` is used as the ring address."""
        own = tuple(map(str, sorted(own_addresses(), key=str)))[: wire.OWN_MOST]
        return wire.Newcomer(self.ring or (asks_from,), own, self.name, self.corosync, int(time.time() * 1000))


@dataclass(frozen=True, slots=True)
class Pull:
    """The parameters of a pull.

    - `conf`: the path of this node's corosync.conf.
    - `key_paths`: the possible paths of the shared key. The first existing file is used.
    - `source`: if set, only this address is asked, instead of the addresses in `conf`.
    - `token`: a join token that `node add` has printed.
    - `force`: if True, an older file or another cluster's file is accepted.
    - `me`: this node's id. Needed only if the id cannot be derived from the machine's addresses.
    - `settings`: if set, the settings of `source` are also fetched, and written to this path and beside it (settings_files).
    - `adapted`: returns this node's own settings file, given that of `source`.
    - `shared`: the checksum of a version of the shared settings to ask for.
    - `copy`: the UUID of a VM, and the checksum of a copy of its belongings to ask for.
    - `newcomer`: asks the member to add this machine to the nodelist. Requires a token. If `newcomer.ring` is empty, the source
      address of the request becomes the ring address.
    - `events`: an encoded query for events from each node's store (effects/store/sharing).
    - `leaver`: the id of a node that has left the ring. The member is asked to remove that node from the nodelist.
    - `rotation`: a step of a key rotation that the member is asked to perform.
    - `restart`: False asks whether the member's daemon can be restarted, and True asks it to restart.
    - `nodes`: if set, the addresses of each node to ask, instead of the addresses in `conf`.
    - `connect_s`: the timeout for connecting, which is short even if `timeout_s` is long.
    - `asks_terms`: True if a join raises TermsFirst in a cluster that has terms.
    """

    conf: Path
    key_paths: Sequence[Path] = KEY_PATHS
    port: int = wire.PORT
    source: str = ""
    token: str = field(default="", repr=False)
    force: bool = False
    timeout_s: float = TIMEOUT_S
    me: NodeId | None = None
    settings: Path | None = None
    adapted: Callable[[bytes], bytes] = field(default=bytes, kw_only=True)
    newcomer: Newcomer | None = None
    events: bytes = b""
    leaver: NodeId | None = None
    rotation: wire.Rotation | None = None
    nodes: tuple[tuple[str, ...], ...] = ()
    shared: str = ""
    restart: bool | None = None
    connect_s: float = TIMEOUT_S
    copy: tuple[str, str] | None = None
    asks_terms: bool = False

    def build_request(self, cluster: bytes, asks_from: str) -> wire.Request:
        """Return the message for the purpose of this pull. `asks_from` is the source address of the connection."""
        if self.leaver:
            return wire.Remove(cluster, self.leaver)
        if self.rotation is not None:
            return wire.Rotate(cluster, self.rotation)
        if self.restart is not None:
            return wire.Restart(cluster, self.restart)
        if self.token:
            return wire.Join(cluster, self.newcomer.to_wire(asks_from) if self.newcomer is not None else None, self.asks_terms)
        if self.events:
            return wire.GetEvents(cluster, self.events)
        if self.copy is not None:
            return wire.GetCopy(cluster, *self.copy)
        if self.shared:
            return wire.GetShared(cluster, self.shared)
        return wire.GetSettings(cluster) if self.settings else wire.GetFile(cluster)


@dataclass(frozen=True, slots=True)
class Answered:
    """An authenticated answer from the node `node`.

    - `text`, `id`: the content and the id of that node's corosync.conf.
    - `here`: this machine's node id in that file.
    - `keys`: the shared keys that were sent with the answer.
    - `ahead_s`: the minimum number of seconds by which that node's clock is ahead of ours (negative if behind). The value is 0
      if network delay can explain the measured difference.
    - `hears`: the nodes from which corosync on that node receives packets.
    """

    address: str
    node: NodeId
    id: ConfigId
    text: bytes
    here: NodeId | None
    keys: tuple[wire.Key, ...] = ()
    ahead_s: float = 0.0
    settings: bytes = b""
    hears: tuple[NodeId, ...] = ()
    events: bytes = b""
    shared: bytes = b""


@dataclass(frozen=True, slots=True)
class PullResult:
    """The report of a pull.

    - `failures`: (address, reason) for each failed request.
    - `warnings`: messages for the operator.
    - `keys`: the paths of the key files that were written.
    - `settings`: the paths of the settings files that were written.
    """

    result: Pulled
    local: ConfigId | None
    answers: tuple[Answered, ...] = ()
    failures: tuple[tuple[str, str], ...] = ()
    chosen: ConfigId | None = None
    warnings: tuple[str, ...] = ()
    keys: tuple[Path, ...] = ()
    settings: tuple[Path, ...] = ()


@dataclass(frozen=True, slots=True)
class Local:
    """This node's own corosync.conf, successfully read and parsed."""

    id: ConfigId
    text: bytes
    facts: Facts


@dataclass(frozen=True, slots=True)
class Asker:
    """A pull, and the secret that authenticates it. An empty `cluster` accepts any cluster."""

    wanted: Pull
    secret: bytes = field(repr=False)
    cluster: bytes


def pull_and_install(wanted: Pull) -> PullResult:
    """Fetch the newest file and install it. Blocks for at most `timeout_s`, plus the time for disk I/O.

    Raises ConfigError if the local file or key is unusable, RequestRefused if the token is invalid, and EffectError on a disk
    error.
    """
    found, local = _collect_answers(wanted)
    if not found.answers:
        return found
    settled = _install_newest_config(found, wanted, local)
    if settled.result is Pulled.REFUSED or wanted.settings is None:
        return settled
    first = found.answers[0]
    return replace(
        settled, settings=settings_files.install_own_and_shared(wanted.settings, wanted.adapted(first.settings), first.shared)
    )


def query_other_nodes(wanted: Pull) -> PullResult:
    """Query the other nodes like `pull_and_install`, but install nothing. The result's `chosen` is set if a node has a newer
    file.

    Raises ConfigError if the local file or key is unusable, and RequestRefused if the token is invalid.
    """
    found, local = _collect_answers(wanted)
    if not found.answers:
        return found
    best, warnings = _choose_newest_answer(found.answers)
    newer = local is None or best.id.version > local.id.version
    return replace(found, result=Pulled.CURRENT, chosen=best.id if newer else None, warnings=tuple(warnings))


def ask_removal(wanted: Pull, me: NodeId) -> None:
    """Ask a member to remove this node from the nodelist.

    The request goes to `wanted.source` if set, otherwise to each other node in turn until a request succeeds. A token
    authorizes the removal only if the node had added itself to the nodelist with a join request.

    Raises RequestRefused with the reasons of all failures, or ConfigError if the local file or key is unusable.
    """
    wanted = replace(wanted, leaver=me, me=me, newcomer=None, settings=None)
    reasons = list[str]()
    for address in itertools.chain(*_addresses_to_ask(wanted, _read_local_config(wanted))):
        found = query_other_nodes(replace(wanted, source=address))
        if found.answers:
            return
        reasons += [f"{where}: {why.removeprefix('refused: ')}" for where, why in found.failures]
    raise RequestRefused("not-removed", "; ".join(reasons) or "there is no other node")


def _collect_answers(wanted: Pull) -> tuple[PullResult, Local | None]:
    """Query the other nodes. Returns their answers and the local file. Raises the same errors as `pull_and_install`."""
    secret = wire.parse_token(wanted.token) if wanted.token else load_key(wanted.key_paths)
    local = _read_local_config(wanted)
    any_cluster = local is None or wanted.token or wanted.force
    cluster = b"" if local is None or any_cluster else encoded(local.facts.cluster_name)
    asker = Asker(wanted, secret, cluster)
    wire.load_cipher()
    answers, failures = asyncio.run(_ask_all_nodes(lambda: _addresses_to_ask(wanted, local), asker, wanted.timeout_s))
    result = Pulled.UNANSWERED if failures else Pulled.CURRENT
    return PullResult(result, local.id if local else None, answers, failures), local


def _read_local_config(wanted: Pull) -> Local | None:
    """Read the local corosync.conf. An unusable file raises ConfigError, or gives None if `wanted` names the addresses."""
    try:
        text = Versions(wanted.conf).read_bytes()
        facts = read_facts(parse(text, str(wanted.conf)))
    except ConfigError as error:
        if wanted.source or wanted.nodes:
            return None
        raise ConfigError(error.path, error.line, f"{error.why}; `config pull --from ADDRESS` asks a member") from None
    return Local(cluster_from_facts(facts, text).id, text, facts)


def _addresses_to_ask(wanted: Pull, local: Local | None) -> list[tuple[str, ...]]:
    """Return the addresses of each node to query. Resolving host names takes at most LOOK_UP_S."""
    if wanted.nodes:
        return list(wanted.nodes)
    if wanted.source or local is None:
        return [(wanted.source,)]
    here = wanted.me or find_own_node_id(local.facts.nodes)
    return [node.addresses for node in local.facts.nodes if node.nodeid != here and node.addresses]


async def _ask_all_nodes(
    find: Callable[[], list[tuple[str, ...]]], asker: Asker, timeout_s: float
) -> tuple[tuple[Answered, ...], tuple[tuple[str, str], ...]]:
    """Ask every node, until all have answered or failed, or until the timeout. Returns answers, and failures by address."""
    answers: list[Answered] = []
    failures = {"nodelist": "its names were not resolved in time"}
    try:
        async with asyncio.timeout(timeout_s):
            nodes = await run_in_thread(find)
            failures.clear()
            await asyncio.gather(*(_ask_node(addresses, asker, answers, failures) for addresses in nodes))
    except TimeoutError:
        pass
    return tuple(sorted(answers, key=lambda answer: answer.node)), tuple(sorted(failures.items()))


async def _ask_node(addresses: tuple[str, ...], asker: Asker, answers: list[Answered], failures: dict[str, str]) -> None:
    """Query one node on all its addresses in parallel, and use the first authenticated answer."""
    failures.update(dict.fromkeys(addresses, "no answer in time"))
    asked = [asyncio.create_task(_ask_address(address, asker)) for address in addresses]
    try:
        for done in asyncio.as_completed(asked):
            answer = await done
            if isinstance(answer, Answered):
                answers.append(answer)
                for address in addresses:
                    failures.pop(address, None)
                return
            failures.update((answer,))
    finally:
        for task in asked:
            task.cancel()


async def _ask_address(address: str, asker: Asker) -> Answered | tuple[str, str]:
    """Query one address. Returns the authenticated answer, or (address, reason) on failure."""
    try:
        return await _request_and_verify_answer(address, asker)
    except PeerError as error:
        return address, replace_unprintable(error.why)
    except OSError as error:
        return address, os.strerror(error.errno) if error.errno else str(error)
    except EOFError:
        return address, CLOSED


async def _request_and_verify_answer(address: str, asker: Asker) -> Answered:
    try:
        reader, writer = await _resolve_and_connect(address, asker.wanted.port, asker.wanted.connect_s)
    except TimeoutError:
        raise PeerError(0, "no answer in time") from None
    try:
        greeting = wire.read_greeting(await receive_frame(reader, wire.GREETING_MOST))
        if greeting.version < wire.VERSION:
            raise PeerError(0, TOO_OLD)
        request = asker.wanted.build_request(asker.cluster, writer.get_extra_info("sockname")[0])
        token_id = wire.token_id(asker.secret) if asker.wanted.token else b""
        channel = wire.new_client_channel(asker.secret, greeting, token_id)
        frame = wire.frame(channel.seal_request(request))
        asked = time.time()
        writer.write(frame)
        body = await _receive_reply(reader, writer)
        answered = time.time()
    finally:
        writer.transport.abort()
    if isinstance(reply := channel.open_reply(body), wire.Refusal):
        raise PeerError(0, f"refused: {reply.why}")
    if isinstance(reply, wire.Terms):
        raise TermsFirst(reply)
    file = reply.file
    facts = _parse_received_config(address, file, asker)
    here = asker.wanted.me or await run_in_thread(lambda: find_own_node_id(facts.nodes))
    ahead_s = _minimum_clock_offset_s(file.clock_ms / 1000, asked, answered) if file.clock_ms else 0.0
    which = cluster_from_facts(facts, file.text).id
    hears = tuple(map(NodeId, file.hears))
    sent = (reply.keys, ahead_s, reply.settings, hears, reply.events, reply.shared)
    return Answered(address, NodeId(file.node), which, file.text, here, *sent)


async def _receive_reply(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bytes:
    """Wait for the reply, which may take a minute. TCP keepalives detect a dead node. Raises PeerError, EOFError."""
    line = writer.get_extra_info("socket")
    try:
        line.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in ((socket.TCP_KEEPIDLE, 1), (socket.TCP_KEEPINTVL, 1), (socket.TCP_USER_TIMEOUT, DEAD_MS)):
            line.setsockopt(socket.IPPROTO_TCP, option, value)
        return await receive_frame(reader, wire.ANSWER_MOST)
    except OSError:
        raise EOFError from None


def _minimum_clock_offset_s(theirs: float, asked: float, answered: float) -> float:
    """Return a remote clock's minimum offset from our clock, in seconds.

    The remote clock was read between the local times `asked` and `answered`. The offset is positive if the remote clock is
    ahead, negative if it is behind, and 0 if the clocks may be equal.
    """
    return max(0.0, theirs - answered) + min(0.0, theirs - asked)


async def _resolve_and_connect(address: str, port: int, limit_s: float) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Resolve `address` and try each of its IP addresses in turn. Returns the first successful connection. Raises OSError."""
    found = sorted(map(str, (await run_in_thread(lambda: resolve_ring_addresses([address])))[address]))
    if not found:
        raise OSError("the name is not known")
    for ip in found[:-1]:
        try:
            return await asyncio.wait_for(asyncio.open_connection(ip, port), limit_s)
        except OSError:
            continue
    return await asyncio.wait_for(asyncio.open_connection(found[-1], port), limit_s)


def _parse_received_config(address: str, file: wire.File, asker: Asker) -> Facts:
    """Parse a received corosync.conf. Raises PeerError if the file contradicts the answer or belongs to another cluster."""
    try:
        facts = read_facts(parse(file.text, f"the file of {address}"))
    except ConfigError as error:
        raise PeerError(file.node, str(error)) from None
    if (encoded(facts.cluster_name), facts.config_version) != (file.cluster, file.version):
        raise PeerError(file.node, "the received file does not match the id in the answer")
    if asker.cluster and asker.cluster != file.cluster:
        raise PeerError(file.node, f"a node of another cluster, {facts.cluster_name!r}")
    return facts


async def receive_frame(reader: asyncio.StreamReader, most: int) -> bytes:
    """Read one frame and return its body.

    Raises PeerError if the body exceeds `most` bytes, or EOFError or OSError.
    """
    size = wire.decode_length(await reader.readexactly(wire.LENGTH_BYTES), most)
    return await reader.readexactly(size)


def replace_unprintable(text: str) -> str:
    """Replace line breaks and other unprintable characters in untrusted text by `?`."""
    return "".join(letter if letter.isprintable() else "?" for letter in text)


def _install_newest_config(found: PullResult, wanted: Pull, local: Local | None) -> PullResult:
    """Choose between the local file and the files from other nodes, and install the chosen file. Raises EffectError."""
    best, warnings = _choose_newest_answer(found.answers)
    found = replace(found, warnings=tuple(warnings))
    regardless = wanted.force or bool(wanted.token)
    if local is not None and best.text == local.text:
        return replace(found, result=Pulled.CURRENT, keys=install_keys(best.keys, wanted.key_paths))
    if local is not None and best.id.version <= local.id.version and not regardless:
        return replace(found, result=Pulled.CURRENT, warnings=(*warnings, *_local_file_warnings(local, best)))
    if local is not None and best.here is None and not regardless and find_own_node_id(local.facts.nodes) is not None:
        removal.write_note(wanted.conf, local.text)
    try:
        Versions(wanted.conf).install(best.id, best.text, _require_own_node_id(best), regardless)
    except ConfigError as error:
        return replace(found, result=Pulled.REFUSED, warnings=(*warnings, str(error)))
    return replace(found, result=Pulled.INSTALLED, chosen=best.id, keys=install_keys(best.keys, wanted.key_paths))


def _choose_newest_answer(answers: Iterable[Answered]) -> tuple[Answered, list[str]]:
    """Return the answer with the highest version, and a list of warnings.

    If several answers have that version, the most common content wins, and then the lowest node id.
    """
    version = max(answer.id.version for answer in answers)
    newest = [answer for answer in answers if answer.id.version == version]
    counts = Counter(answer.id for answer in newest)
    best = min(newest, key=lambda answer: (-counts[answer.id], answer.node))
    if len(counts) == 1:
        return best, []
    return best, [f"version {version} has {len(counts)} variants in the cluster: using the file from {best.address}"]


def _local_file_warnings(local: Local, best: Answered) -> list[str]:
    if best.id.version < local.id.version:
        return [f"the file here has version {local.id.version}, the newest elsewhere {best.id.version}"]
    return [f"the file from {best.address} has version {best.id.version} as well, but other content: the local file is kept"]


def _require_own_node_id(best: Answered) -> NodeId:
    """Return this machine's node id in the received file. Raises ConfigError if the file does not list this machine."""
    if best.here is not None:
        return best.here
    path = f"the file of {best.address}, version {best.id.version}"
    raise ConfigError(path, 0, "no node in it has an address of this machine: was it removed from the cluster?")
