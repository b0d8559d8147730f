"""The API calls of the client library.

Each call is written once, as a generator (client/link), and becomes a method of both the synchronous and the asyncio client.
"""

from __future__ import annotations

import binascii
import functools
from collections import deque

from corolistener.client.link import Link
from corolistener.client.records import Event, Info, Message, Node, QuorumDevice
from corolistener.errors import RequestRefused
from corolistener.wire.control import older
from corolistener.wire.control.frames import LENGTH, MESSAGE_MOST, PORT_MOST, RING_S, FrameError, encode

TYPE_CHECKING = False  # avoids importing typing, which takes longer than a request to the daemon
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from corolistener.answers.status import Status
    from corolistener.client.link import Steps


def describe(method: Callable[..., object], call: Callable[..., object]) -> None:
    """Copy the name, docstring and signature of `call` to `method`, so that help() shows them."""
    hints = {name: hint for name, hint in call.__annotations__.items() if name != "self"}
    if hints["return"].startswith("Steps["):
        hints["return"] = hints["return"].removeprefix("Steps[").removesuffix("]")
    call.__annotations__ = hints  # from Python 3.14 on, help() ignores a change within the dictionary
    functools.update_wrapper(method, call)


def _send_request(
    link: Link,
    verb: str,
    args: dict[str, Any],
    takes_s: float | None = 0,
    on_progress: Callable[[dict[str, Any]], None] | None = None,
) -> Steps[Any]:
    """Send a request and return the answer.

    The timeout is the session's timeout plus `takes_s` seconds. If `takes_s` is None, there is no timeout.
    """
    number = link.last_id = link.last_id + 1
    frame = {"id": number, "verb": verb, "args": args}
    if link.user:
        frame["user"] = link.user
    try:
        link.unsent += encode(frame)
    except FrameError as error:
        raise link.fail(str(error)) from None
    if takes_s is not None and link.unflushed:  # earlier messages may still be queued, and delay this request
        takes_s += RING_S
    frames = link.answers[number] = deque()
    try:
        while True:
            yield from link.require(lambda: frames, None if takes_s is None else takes_s + link.timeout_s)
            match frames.popleft():
                case {"progress": progress}:
                    if on_progress:
                        on_progress(progress)
                case {"ok": dict() as ok}:
                    return older.complete_answer(verb, ok)
                case {"error": dict() as refusal}:
                    raise older.refusal_error(str(refusal.get("code", "")), str(refusal.get("text", "")))
                case _:
                    raise link.fail("the daemon's answer is neither ok nor error")
    finally:
        del link.answers[number]


def _resolve_node_id(link: Link, which: int | str) -> Steps[int]:
    return which if type(which) is int else (yield from node(link, which)).id


def request(
    self: Link, verb: str, args: dict[str, Any] | None = None, on_progress: Callable[[dict[str, Any]], None] | None = None
) -> Steps[Any]:
    """Send a raw request (see corolistener-json(7)) and return the answer. Calls `on_progress` for each progress report."""
    return _send_request(self, verb, args or {}, 0, on_progress)


# Queries about the cluster


def status(self: Link) -> Steps[Status]:
    """Return the data that `corolistener status --json` prints. corolistener-json(7) describes the keys."""
    return _send_request(self, "status", {})


def info(self: Link) -> Steps[Info]:
    """Return the cluster's name, votes and flags, and this node's id. In libcman: cman_get_cluster, cman_get_extra_info."""
    return Info(**(yield from _send_request(self, "info", {})))


def quorate(self: Link) -> Steps[bool]:
    """Return whether this node has quorum. In libcman: cman_is_quorate."""
    return (yield from info(self)).quorate


def nodes(self: Link) -> Steps[list[Node]]:
    """Return all configured nodes, any other nodes seen in the ring, and the quorum device. In libcman: cman_get_nodes."""
    return [Node(**each) for each in (yield from _send_request(self, "nodes", {}))["nodes"]]


def node(self: Link, node: int | str | None = None) -> Steps[Node]:
    """Return the node with the given id or name (default: the local node). Refusal: no-such-node. In libcman: cman_get_node."""
    wanted = (yield from info(self)).node if node is None else node
    known = yield from nodes(self)
    for each in known:
        if wanted in (each.id, each.name):
            return each
    raise RequestRefused("no-such-node", f"no node {node!r}; there are: {', '.join(n.name or str(n.id) for n in known)}")


# Events


def subscribe(self: Link, voter: bool = True) -> Steps[None]:
    """Subscribe to future events. Only the first call has an effect. In libcman: cman_start_notification.

    If `voter` is True, the program must answer each TryShutdown event with reply_shutdown(). Otherwise this node cannot leave
    the cluster.
    """
    if not self.subscribed:
        yield from _send_request(self, "subscribe", {"name": self.name, "voter": voter})
        self.subscribed = True


def next_event(self: Link, timeout: float | None = None, messages: bool = False) -> Steps[Event | None]:
    """Return the next event, or None after `timeout` seconds. Unless subscribe() was called before, this call subscribes the
    session to events, and the program must then vote on shutdowns.

    If `messages` is True, port messages are returned too. Events and messages are then returned in order of arrival.
    """
    yield from subscribe(self)
    if not (yield from self.arrival(self.waiting if messages else lambda: self.events, timeout)):
        return None
    return self.take(None if messages else self.events)


def dispatch(self: Link, callback: Callable[[Event], object], timeout: float | None = 0) -> Steps[int]:
    """Call `callback` with each event and message that has arrived, and return the count. In libcman: cman_dispatch.

    Waits up to `timeout` seconds for the first event or message, or indefinitely if `timeout` is None. The callback may call
    any method of the client. dispatch() does not subscribe to events.
    """
    yield from self.arrival(self.waiting, timeout)
    count = 0
    most = self.waiting()
    while count < most and self.waiting():
        count += 1
        callback(self.take())
    return count


def reply_shutdown(self: Link, yes: bool, reason: str = "") -> Steps[bool]:
    """Vote on a TryShutdown event. `reason` is shown to the operator.

    Returns False if the vote is over or this session has already voted. Refusal: not-a-voter. In libcman:
    cman_replyto_shutdown.
    """
    return bool((yield from _send_request(self, "reply-shutdown", {"yes": bool(yes), "reason": reason}))["counted"])


# Ports


def bind(self: Link, port: int) -> Steps[None]:
    """Listen on a port (1 to 255) until unbind() or the end of the session. Returns once the cluster is informed of the
    listener.

    Refusals: address-in-use, disallowed, no-corosync, timeout (60 s). In libcman: cman_start_recv_data.
    """
    yield from _send_request(self, "bind", {"port": port, "name": self.name}, RING_S)


def unbind(self: Link, port: int) -> Steps[None]:
    """Stop listening on a port. Refusals: not-bound, no-corosync, timeout (60 s). In libcman: cman_end_recv_data."""
    yield from _send_request(self, "unbind", {"port": port}, RING_S)


def listeners(self: Link, port: int) -> Steps[list[int]]:
    """Return the ids of the members on which a program listens on this port. Refusal: no-corosync."""
    return list((yield from _send_request(self, "listeners", {"port": port}, RING_S))["nodes"])


def is_listening(self: Link, node: int | str, port: int) -> Steps[bool]:
    """Return whether a program on `node` (id or name) listens on `port`. In libcman: cman_is_listening.

    Refusals: no-such-node (for a name), no-corosync.
    """
    return (yield from _resolve_node_id(self, node)) in (yield from listeners(self, port))


def send(self: Link, port: int, data: bytes, node: int | str | None = None) -> Steps[None]:
    """Send up to 65,536 bytes to the listeners on `port`: on all members including this node, or only on `node` (id or name).

    All listeners get messages in the same order. The sender need not listen. A node without a listener drops the message. The
    call returns once the message is written to the daemon's socket, which can take time if the ring is busy. Use flush() to
    wait for delivery.

    Refusals: bad-request, no-such-node (for a name), and the refusals listed for flush() if an earlier message was refused. In
    libcman: cman_send_data.
    """
    if type(port) is not int or not 1 <= port <= PORT_MOST:
        raise RequestRefused("bad-request", f"port: expected a whole number from 1 to {PORT_MOST}, found {port!r}")
    if not isinstance(data, (bytes, bytearray)):
        raise RequestRefused("bad-request", f"data: expected bytes, found {type(data).__name__}; encode it first")
    if len(data) > MESSAGE_MOST:
        raise RequestRefused("bad-request", f"data: {len(data)} bytes; a message has at most {MESSAGE_MOST}")
    if self.refused:
        yield from flush(self)
    to = b"null" if node is None else b"%d" % (yield from _resolve_node_id(self, node))
    # The frame is formatted by hand, which is faster than the json module.
    body = b'{"send":%d,"node":%b,"data":"%b"}' % (port, to, binascii.b2a_base64(data, newline=False))
    self.unsent += LENGTH.pack(len(body)) + body
    self.unflushed = True
    yield from self.require(lambda: not self.unsent, RING_S + self.timeout_s)


def flush(self: Link) -> Steps[None]:
    """Wait until the ring has delivered all messages of this session. The receivers may not have read the messages yet.

    Refusals: disallowed, no-corosync, busy, not-permitted (admin session), timeout (60 s). After a refusal, each message since
    the last flush() may or may not have been delivered.
    """
    self.unflushed = False
    try:
        yield from _send_request(self, "flush", {}, RING_S)
    finally:
        self.refused = False


def receive(self: Link, timeout: float | None = None) -> Steps[Message | None]:
    """Return the next message for a port of this session, or None after `timeout` seconds. This does not consume events."""
    if not (yield from self.arrival(lambda: self.messages, timeout)):
        return None
    message = self.take(self.messages)
    assert isinstance(message, Message)
    return message


def barrier(self: Link, name: str, count: int | None = None, timeout: float | None = None) -> Steps[list[int]]:
    """Wait until programs on `count` members (default: all) have reached the barrier `name`. Returns the ids of these nodes.

    `timeout` is in seconds. A name has at most 64 bytes, and can be reused. In libcman: cman_barrier_wait.
    Refusals: member-lost, timeout, busy, disallowed, no-corosync, address-in-use (a program on this node is already waiting at
    this barrier).
    """
    args = {"name": name, "count": count, "timeout_ms": None if timeout is None else round(timeout * 1000)}
    number = self.last_id + 1
    try:
        return list((yield from _send_request(self, "barrier", args, None if timeout is None else max(0, timeout)))["nodes"])
    except GeneratorExit:  # the caller was interrupted or cancelled, so withdraw this node from the barrier
        self.cancel(number)
        raise


def close(self: Link) -> Steps[None]:
    """End the session and unbind its ports. Calling close() again is harmless.

    If messages were sent since the last flush(), close() calls flush() first, and can raise the same errors.
    """
    try:
        if self.unflushed:
            yield from flush(self)
    finally:
        self.close()


# For the admin socket


def register_quorum_device(self: Link, name: str, votes: int | None = None) -> Steps[None]:
    """Admin: register this node's quorum device. All nodes must use the same name.

    The device's votes count only after poll_quorum_device() was called. `votes` must match quorum.device.votes in
    corosync.conf, because corosync uses that value.
    Refusals: not-configured, bad-request, address-in-use, no-corosync. In libcman: cman_register_quorum_device.
    """
    yield from _send_request(self, "quorum-device-register", {"name": name, "votes": votes}, RING_S)


def poll_quorum_device(self: Link, alive: bool) -> Steps[bool]:
    """Admin: cast or withhold the quorum device's votes. The votes expire after quorum.device.timeout ms (default 10,000).

    Returns False if the call was ignored because the ring has changed since the previous call. In that case, decide whether to
    vote for the new ring, and call this method again. Never vote on both sides of a partition.

    Refusals: no-device, no-corosync. In libcman: cman_poll_quorum_device.
    """
    return bool((yield from _send_request(self, "quorum-device-poll", {"alive": alive}, RING_S))["counted"])


def unregister_quorum_device(self: Link) -> Steps[None]:
    """Admin: remove this node's quorum device. Refusals: no-device, no-corosync. In libcman: cman_unregister_quorum_device."""
    yield from _send_request(self, "quorum-device-unregister", {}, RING_S)


def quorum_device(self: Link) -> Steps[QuorumDevice | None]:
    """Admin: return this node's quorum device, or None. Refusal: no-corosync. In libcman: cman_get_quorum_device."""
    found = (yield from _send_request(self, "quorum-device", {}, RING_S))["device"]
    return None if found is None else QuorumDevice(**found)


def set_expected(self: Link, votes: int) -> Steps[int]:
    """Admin: set the expected votes, like `corolistener expected`. Returns the resulting version of corosync.conf.

    Refusals: bad-request, unsafe, disallowed, and those that any change of corosync.conf can cause. In libcman:
    cman_set_expected_votes.
    """
    return int((yield from _send_request(self, "expected", {"votes": votes}, None))["version"])


def set_votes(self: Link, node: int | str, votes: int) -> Steps[int]:
    """Admin: set the votes of a node (id or name), like `corolistener votes`. Returns the version of corosync.conf.

    Refusals: no-such-node, and the refusals of set_expected(). In libcman: cman_set_votes.
    """
    return int(
        (yield from _send_request(self, "votes", {"node": (yield from _resolve_node_id(self, node)), "votes": votes}, None))[
            "version"
        ]
    )


def kill(self: Link, node: int | str, reason: str = "", forced: bool = False) -> Steps[None]:
    """Admin: terminate corosync on a node (id or name). That node logs `reason`. This does not fence the node.

    Refusals: no-such-node, no-corosync, unsafe (the cluster would lose quorum, and `forced` is not set).
    In libcman: cman_kill_node.
    """
    yield from _send_request(
        self, "kill", {"node": (yield from _resolve_node_id(self, node)), "reason": reason, "forced": forced}, RING_S
    )


def leave(self: Link, removed: bool = False, forced: bool = False) -> Steps[None]:
    """Admin: take this node out of the ring unless a local program vetoes it, like `corolistener leave`.

    If `removed` is True, the expected votes are lowered too. If `forced` is True, vetoes are ignored.
    Refusals: vetoed, busy, unsafe, disallowed. In libcman: cman_shutdown.
    """
    yield from _send_request(self, "leave", {"removed": removed, "forced": forced}, None)


def reload(self: Link) -> Steps[int]:
    """Admin: distribute this node's corosync.conf to all members, like `corolistener version -r`. Returns the file's version.

    Refusals: not-newer (config_version is too low), and those that any change of corosync.conf can cause.
    In libcman: cman_set_version.
    """
    return int((yield from _send_request(self, "reload", {}, None))["version"])


def set_debug(self: Link, room: str, level: str) -> Steps[None]:
    """Admin: set the log level of "core", "daemon" or "corosync" to "debug", "info", "warning" or "error".

    Refusal: bad-request. In libcman: cman_set_debuglog.
    """
    yield from _send_request(self, "debug", {"room": room, "level": level}, RING_S)
