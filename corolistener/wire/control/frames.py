"""Control frames: the protocol between local programs and the daemon, on the daemon's two sockets.

A frame is a 4-byte big-endian length and that many bytes of JSON, one object, at most MOST bytes. A client sends a request

    {"id": 1, "verb": "status", "args": {}}                      "args" may be left out

and gets any number of progress frames and then exactly one answer, all with its id:

    {"id": 1, "progress": {"code": "offered", "version": 7}}     codes and their fields: PROGRESS
    {"id": 1, "ok": {...}}
    {"id": 1, "error": {"code": "not-permitted", "text": "..."}}  `code` is stable, `text` is human-readable

On the admin socket, a request may also have "user": the name of the person who asks, for the history.

Answers to different ids may arrive in any order. A frame that is not a valid request gets the error `bad-frame`, with the
frame's id, or with id null if no id can be read. If a frame announces too large a length, the daemon closes the connection
after that error, because the start of the next frame is unknown.

The manual page corolistener-json(7) lists the verbs with their sockets, arguments and answers. Nodes are given by id. Keys are
stable, and newer versions may add keys. The client library completes the answers of an older daemon (wire/control/older).

An event is a frame without an id: {"event": "MASTER", "node": 2}. client.md lists the events. The messages for a bound
port arrive as {"event": "MESSAGES", "port": PORT, "node": ID, "uid": UID, "data": [BASE64, ...]}.

A message is a frame without an id, and has no answer: {"send": PORT, "data": BASE64, "node": ID or null}. If the daemon refuses
the message, the event SEND_REFUSED {code, reason} follows, and the session's messages are dropped until its next `flush`.
The frame {"cancel": ID} cancels a pending request, just as closing the connection would. That request gets no answer.
"""

from __future__ import annotations

import json
import struct

from corolistener.errors import CorolistenerError

TYPE_CHECKING = False  # `corolistener -l` imports this module, and typing is slow to import
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from typing import Any

    Frame = dict[str, Any]

PROTOCOL = 1
MOST = 1 << 20
"""Maximum size in bytes of the JSON in one frame."""
PORT_MOST = 255
MESSAGE_MOST = 64 * 1024
"""The highest port number, and the maximum size of one message in bytes."""
CLIENT_MOST = 96 * 1024
"""Maximum size in bytes of the JSON in a frame to the client socket. This is enough for the longest port message in base64."""
RING_S = 60.0
"""Timeout in seconds of `bind`, `unbind` and `flush`. These requests wait for the ring, which delivers nothing during a
membership change."""
QUEUED = 128
"""Maximum number of unread events for a client. A client that exceeds this limit is disconnected."""
RUN_DIRECTORY = "/run/corolistener"
CLIENT = "client"
ADMIN = "admin"
"""File names of the two sockets, in the run directory."""

PROGRESS = {
    "accepted": ("node",),
    "waiting": (),
    "votes": ("node", "votes"),
    "leaving": (),
    "offered": ("version",),
    "stored": ("node", "members"),
    "not-stored": ("node", "members", "why"),
}
"""The progress codes and their fields. `accepted` and `waiting` are for requests with `wait_ms`. The other codes are for
configuration transactions. `members`: how many members must store the file."""

DIGITS_MOST = 30
"""Maximum number of digits in an integer. Python itself raises an exception for more than 4300 digits."""

LENGTH = struct.Struct(">I")


class FrameError(CorolistenerError):
    """The bytes are not a valid frame.

    - `number`: the request id, or None if no id can be read.
    - `ends`: True if the connection must be closed, because the start of the next frame is unknown.
    """

    def __init__(self, why: str, number: int | None = None, ends: bool = False) -> None:
        self.number = number
        self.ends = ends
        super().__init__(why)


def compact_json(value: Mapping[str, Any]) -> bytes:
    """The JSON of an object, without spaces."""
    return json.dumps(value, separators=(",", ":")).encode()


def encode(frame: Mapping[str, Any]) -> bytes:
    """The bytes of a frame. Raises FrameError if it is longer than MOST."""
    body = compact_json(frame)
    if len(body) > MOST:
        raise FrameError(f"a frame of {len(body)} bytes; at most {MOST} are allowed")
    return LENGTH.pack(len(body)) + body


def wrap_ok_answer(number: int, ok: bytes) -> tuple[bytes, bytes, bytes]:
    """Wrap the already encoded JSON `ok` in a success frame. Returns three pieces: head, `ok` and tail. Raises FrameError if
    the frame is longer than MOST."""
    head = b'{"id":%d,"ok":' % number
    tail = b"}"
    size = len(head) + len(ok) + len(tail)
    if size > MOST:
        raise FrameError(f"a frame of {size} bytes; at most {MOST} are allowed")
    return LENGTH.pack(size) + head, ok, tail


class Decoder:
    """Decodes the byte stream of one connection into frames. The bytes may arrive in pieces of any size."""

    def __init__(self, most: int = MOST) -> None:
        self._held = bytearray()
        self._most = most

    @property
    def held(self) -> int:
        """The number of buffered bytes that have not been returned as a frame yet."""
        return len(self._held)

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Yield the frames that `data` completes. The caller must exhaust the iterator. Raises FrameError at the first invalid
        frame. Unless the error has `ends` set, feed(b"") continues with the next frame."""
        self._held += data
        while len(self._held) >= LENGTH.size:
            (size,) = LENGTH.unpack_from(self._held)
            if size > self._most:
                raise FrameError(f"a frame of {size} bytes is announced; at most {self._most} are allowed", ends=True)
            end = LENGTH.size + size
            if len(self._held) < end:
                return
            body = bytes(self._held[LENGTH.size : end])
            del self._held[:end]
            yield _parse_json_object(body)


def _parse_json_object(body: bytes) -> Frame:
    try:
        value = _JSON.decode(body.decode())
    except (ValueError, RecursionError) as error:
        raise FrameError(f"not JSON: {error}") from None
    if not isinstance(value, dict):
        raise FrameError(f"JSON, but a {type(value).__name__} instead of an object")
    return value


def _parse_json_int(digits: str) -> int | float:
    """Parse a JSON integer. An integer with too many digits becomes infinity, so that parsing does not fail. The argument check
    then rejects the request."""
    return float("inf") if len(digits) > DIGITS_MOST else int(digits)


_JSON = json.JSONDecoder(parse_int=_parse_json_int)


def parse_request(frame: Frame) -> tuple[int, str, Frame]:
    """Return (id, verb, args) of a request. Raises FrameError for a missing or mistyped field. Accepts unknown verbs."""
    number = frame.get("id")
    verb = frame.get("verb")
    args = frame.get("args", {})
    if type(number) is not int or not 0 <= number < 2**53:
        raise FrameError("a request without a whole number as id")
    if not isinstance(verb, str):
        raise FrameError("a request without a verb", number)
    if not isinstance(args, dict):
        raise FrameError("a request whose args are not an object", number)
    return number, verb, args
