"""The protocol by which a node fetches corosync.conf from another node before corosync runs, and its security properties.

One TCP connection carries one request, called Question. S is the server (a daemon), and C is the client:

    S -> C   Greeting  server nonce
    C -> S   Question  client nonce, cluster, token id, mac, settings?, newcomer?, events?, leaver?, rotation?
    S -> C   Answer    file (node, cluster, version, text), keys, mac, settings, events      or   Refusal  code, why

A frame is a 4-byte length (network order) and a msgpack array whose first element names its type. Both sides know a secret: the
cluster's key (the token id is empty), or a join token, which the token id identifies. One key per purpose is derived from the
secret. Messages are never signed with the secret itself, because corosync may use the secret for its own purposes:

    question mac = HMAC-SHA256(question key; server nonce, client nonce, cluster, token id, and newcomer, leaver or rotation)
    answer mac   = HMAC-SHA256(answer key;   the first four, question mac, file, keys)

Every field is preceded by its length. The protocol has these properties:

- A client cannot get corosync.conf without the secret, because the question mac covers this connection's server nonce.
- Replayed frames are useless, because neither a server nonce nor a client nonce is used twice.
- An answer cannot be reflected or turned into a question, because the keys differ.
- corosync.conf is authenticated but not encrypted. The client decodes the file only after it has verified the mac.
- The cluster's keys are sent only to a client with a join token. They are covered by the mac, and encrypted with an
  HMAC-SHA256 keystream (key: derived from the token; input: both nonces and a counter). Each keystream is unique, because
  nonces are never reused.
- The server's settings file is sent only on request. It may contain passwords of fence agents, so it is encrypted in the same
  way. It has a separate key and a separate mac.
- Events from the server's event store are protected in the same way. Their mac also covers the client's event filter.
- A joining machine sends its description (Newcomer), so that the server can check and add the machine. The question mac covers
  the description.
- A node that has left permanently asks to be removed from the nodelist (leaver). The question mac covers the node's id.
- A key rotation step carries the new keys. They are encrypted in the same way, with the current key, and covered by the mac.
- A Refusal is not authenticated. It is only shown to the user as an explanation, and no decision depends on it.

Frames from an unauthenticated peer are limited to GREETING_MOST, QUESTION_MOST or ANSWER_MOST bytes. The decoding functions
raise only PeerError, for any input. Macs are compared in constant time.
"""

import base64
import binascii
import hmac
import itertools
import secrets
from collections.abc import Iterator
from enum import Enum
from typing import Annotated, TypeVar

import msgspec

from corolistener.errors import PeerError, RequestRefused

PORT = 5406
"""The default TCP port for `config pull`.

The port is next to corosync's port 5405. There is no conflict, because corosync uses UDP and qnetd uses TCP port 5403. The port
is below the kernel's ephemeral range, and is not used by pcsd, pacemaker_remote, booth, dlm, libvirt or PostgreSQL.
"""

LENGTH_BYTES = 4
NONCE_BYTES = 32
MAC_BYTES = 32
TOKENS_MOST = 16
"""Maximum number of join tokens that are valid at a time."""
TEXT_MOST = 512 * 1024
"""Maximum size of a corosync.conf in bytes. A file for 128 nodes with eight links each needs only a tenth of this limit."""
KEY_MOST = 4096
"""Maximum size of a key in bytes, as in corosync-keygen(8)."""
KEYS_MOST = 2
NAME_MOST = 512
NODES_MOST = 128
"""Maximum number of nodes in a CPG group."""
GREETING_MOST = 64
NEWCOMER_MOST = 4096
FILTER_MOST = 1024
ROTATION_MOST = 512
QUESTION_MOST = 1024 + NEWCOMER_MOST + FILTER_MOST + ROTATION_MOST
FILE_MOST = TEXT_MOST + NAME_MOST + 5 * NODES_MOST + 64
KEYS_BYTES_MOST = KEYS_MOST * (KEY_MOST + NAME_MOST) + 64
SETTINGS_MOST = 64 * 1024
"""Maximum size in bytes of the settings file in an answer."""
EVENTS_MOST = 64 * 1024
"""Maximum total size in bytes of the events in an answer."""
ANSWER_MOST = FILE_MOST + KEYS_BYTES_MOST + SETTINGS_MOST + EVENTS_MOST + 256
OWN_MOST = 40
TOKEN_BYTES = 20
TOKEN_ID_BYTES = 8

Address = Annotated[str, msgspec.Meta(max_length=64)]
Name = Annotated[bytes, msgspec.Meta(max_length=NAME_MOST)]
Mac = Annotated[bytes, msgspec.Meta(min_length=MAC_BYTES, max_length=MAC_BYTES)]
Nonce = Annotated[bytes, msgspec.Meta(min_length=NONCE_BYTES, max_length=NONCE_BYTES)]


class Greeting(msgspec.Struct, frozen=True, array_like=True, tag="corolistener pull 1"):
    """The server's first frame. Its msgpack tag names the protocol and its version, so a client that uses another protocol
    version rejects the frame."""

    nonce: Nonce


class Question(msgspec.Struct, frozen=True, array_like=True, tag="question"):
    """The client's request for corosync.conf.

    - `cluster`: the cluster name in the client's own corosync.conf; empty if the client has no cluster name.
    - `token_id`: the id of the join token; empty if the client authenticates with the cluster's key.
    - `settings`: True if the client also requests the settings file.
    - `newcomer`: an encoded Newcomer; empty unless the client is joining.
    - `events`: a filter for the requested events, encoded by effects/store/sharing; empty if no events are requested.
    - `leaver`: the id of a node to remove from the nodelist, or 0.
    - `rotation`: an encrypted Rotation; empty unless keys are being rotated.

    Older servers ignore `events`, and reject the mac of a request that has `newcomer`, `leaver` or `rotation`.
    """

    nonce: Nonce
    cluster: Name
    token_id: Annotated[bytes, msgspec.Meta(max_length=TOKEN_ID_BYTES)]
    mac: Mac
    settings: bool = False
    newcomer: Annotated[bytes, msgspec.Meta(max_length=NEWCOMER_MOST)] = b""
    events: Annotated[bytes, msgspec.Meta(max_length=FILTER_MOST)] = b""
    leaver: Annotated[int, msgspec.Meta(ge=0, le=2**32 - 1)] = 0
    rotation: Annotated[bytes, msgspec.Meta(max_length=ROTATION_MOST)] = b""


class Answer(msgspec.Struct, frozen=True, array_like=True, tag="answer"):
    """The server's answer to the client's request. Trust the content only after `verified()` has checked it.

    - `file`: the encoded File.
    - `keys`: the encrypted cluster keys; empty unless the client used a join token.
    - `settings`: a mac followed by the encrypted settings file; empty if that file is missing or was not requested. Older
      clients ignore this field.
    - `events`: events from the store, in the same format as `settings`.
    """

    file: Annotated[bytes, msgspec.Meta(max_length=FILE_MOST)]
    keys: Annotated[bytes, msgspec.Meta(max_length=KEYS_BYTES_MOST)]
    mac: Mac
    settings: Annotated[bytes, msgspec.Meta(max_length=SETTINGS_MOST + MAC_BYTES)] = b""
    events: Annotated[bytes, msgspec.Meta(max_length=EVENTS_MOST + MAC_BYTES)] = b""


class Refusal(msgspec.Struct, frozen=True, array_like=True, tag="refusal"):
    """The server's rejection of a request.

    `code` is a stable error code. `why` is a human-readable reason, which is not authenticated and could be forged.
    """

    code: Annotated[str, msgspec.Meta(max_length=32)]
    why: Annotated[str, msgspec.Meta(max_length=200)]


class File(msgspec.Struct, frozen=True, array_like=True):
    """The corosync.conf of `node`, with the cluster_name and config_version from the text.

    - `clock_ms`: the node's wall clock time when it answered, in ms since 1970; 0 if the node runs an older version.
    - `hears`: the nodes to which this node's corosync has a connected link; empty if the node runs an older version.
    """

    node: Annotated[int, msgspec.Meta(ge=1, le=2**32 - 1)]
    cluster: Name
    version: Annotated[int, msgspec.Meta(ge=0)]
    text: Annotated[bytes, msgspec.Meta(max_length=TEXT_MOST)]
    clock_ms: int = 0
    hears: Annotated[tuple[int, ...], msgspec.Meta(max_length=NODES_MOST)] = ()


class Newcomer(msgspec.Struct, frozen=True, array_like=True):
    """Describes a machine that asks to join the cluster.

    - `ring`: the proposed ring addresses, one for each link.
    - `own`: all addresses of the machine, used to find a nodelist entry that `node add` has prepared.
    - `name`: the machine's host name.
    - `corosync`: the machine's corosync version, such as "3.1.7".
    - `clock_ms`: the machine's wall clock time, in ms since 1970.
    """

    ring: Annotated[tuple[Address, ...], msgspec.Meta(min_length=1, max_length=8)]
    own: Annotated[tuple[Address, ...], msgspec.Meta(max_length=OWN_MOST)]
    name: Annotated[str, msgspec.Meta(max_length=64)]
    corosync: Annotated[str, msgspec.Meta(max_length=32)]
    clock_ms: int


class Key(msgspec.Struct, frozen=True, array_like=True):
    """One shared key: the name of its file (`authkey`, `key`) and its bytes."""

    name: Annotated[str, msgspec.Meta(max_length=NAME_MOST)]
    secret: Annotated[bytes, msgspec.Meta(min_length=1, max_length=KEY_MOST)]


class Step(Enum):
    """The steps of a key rotation, in order.

    - CHECK changes nothing.
    - OFFER makes a node accept the new keys as well as the old keys.
    - SWITCH makes a node use the new keys.
    - RETIRE removes the old keys.
    """

    CHECK = "check"
    OFFER = "offer"
    SWITCH = "switch"
    RETIRE = "retire"


class Rotation(msgspec.Struct, frozen=True, array_like=True):
    """A request to perform one step of a key rotation. `keys` are the new keys."""

    step: Step
    keys: Annotated[tuple[Key, ...], msgspec.Meta(min_length=1, max_length=KEYS_MOST)]


Frame = Greeting | Question | Answer | Refusal

T = TypeVar("T")

_greeting = msgspec.msgpack.Decoder(Greeting)
_question = msgspec.msgpack.Decoder(Question)
_reply: msgspec.msgpack.Decoder[Answer | Refusal] = msgspec.msgpack.Decoder(Answer | Refusal)
_file = msgspec.msgpack.Decoder(File)
_newcomer = msgspec.msgpack.Decoder(Newcomer)
_rotation = msgspec.msgpack.Decoder(Rotation)
_keys = msgspec.msgpack.Decoder(Annotated[tuple[Key, ...], msgspec.Meta(max_length=KEYS_MOST)])


def frame(message: Frame) -> bytes:
    """Return the bytes of a frame, including the length."""
    body = msgspec.msgpack.encode(message)
    return len(body).to_bytes(LENGTH_BYTES, "big") + body


def length(head: bytes, most: int) -> int:
    """Decode a frame's length prefix and return the body size. Raises PeerError if the size is invalid or exceeds `most`."""
    size = int.from_bytes(head, "big")
    if len(head) != LENGTH_BYTES or not 0 < size <= most:
        raise PeerError(0, f"not a frame of config pull: {size} bytes announced, at most {most} expected")
    return size


def read_greeting(body: bytes) -> Greeting:
    """Decode the server's first frame. Raises PeerError."""
    return _decoded(_greeting, body)


def read_question(body: bytes) -> Question:
    """Decode the client's frame. Do not trust the result until `authentic()` has checked it. Raises PeerError."""
    return _decoded(_question, body)


def read_reply(body: bytes) -> Answer | Refusal:
    """Decode the server's second frame. Do not trust the result until `verified()` has checked it. Raises PeerError."""
    return _decoded(_reply, body)


def greeting() -> Greeting:
    """Return the server's greeting with a new nonce."""
    return Greeting(secrets.token_bytes(NONCE_BYTES))


def question(
    secret: bytes,
    greeting: Greeting,
    cluster: bytes,
    token_id: bytes = b"",
    settings: bool = False,
    newcomer: Newcomer | None = None,
    events: bytes = b"",
    leaver: int = 0,
    rotation: Rotation | None = None,
) -> Question:
    """Return a request for corosync.conf, with a new nonce.

    Optional arguments ask the server to act before answering: add `newcomer` to the nodelist, remove the node `leaver`, or
    perform the key rotation step `rotation`.
    """
    nonce, who = secrets.token_bytes(NONCE_BYTES), msgspec.msgpack.encode(newcomer) if newcomer is not None else b""
    asked = Question(nonce, cluster, token_id, b"", settings, who, events, leaver)
    if rotation is not None:
        hidden = _crossed(secret, greeting, asked, msgspec.msgpack.encode(rotation), "rotation")
        asked = msgspec.structs.replace(asked, rotation=hidden)
    return msgspec.structs.replace(asked, mac=_question_mac(secret, greeting, asked))


def authentic(question: Question, secret: bytes, greeting: Greeting) -> bool:
    """Return whether the mac of the client's request is valid for this secret and this greeting."""
    return hmac.compare_digest(_question_mac(secret, greeting, question), question.mac)


def rotation_in(question: Question, secret: bytes, greeting: Greeting) -> Rotation | None:
    """Decrypt and return the key rotation step of an authenticated request, or None if it has no step. Raises PeerError."""
    plain = _crossed(secret, greeting, question, question.rotation, "rotation")
    return _decoded(_rotation, plain) if plain else None


def newcomer_in(question: Question) -> Newcomer | None:
    """Return the description of the joining machine, or None if the client does not ask to join. Raises PeerError."""
    return _decoded(_newcomer, question.newcomer) if question.newcomer else None


def answer(
    secret: bytes,
    greeting: Greeting,
    question: Question,
    file: File,
    keys: tuple[Key, ...] = (),
    settings: bytes = b"",
    events: bytes = b"",
) -> Answer:
    """Build the answer to the client's request `question`.

    The answer always contains `file`. `keys` are included only if the client used a join token, and `settings` and `events`
    only if requested. Call this function in a thread, because building a large answer takes 10 ms or more.
    """
    body = msgspec.msgpack.encode(file)
    wrapped = _crossed(secret, greeting, question, msgspec.msgpack.encode(keys)) if question.token_id else b""
    mac = _answer_mac(secret, greeting, question, body, wrapped)
    own = settings if question.settings and len(settings) <= SETTINGS_MOST else b""
    told = events if question.events and len(events) <= EVENTS_MOST else b""
    sealed = (_sealed(secret, greeting, question, each, what) for each, what in ((own, "settings"), (told, "events")))
    return Answer(body, wrapped, mac, *sealed)


def verified(answer: Answer, secret: bytes, greeting: Greeting, question: Question) -> tuple[File, tuple[Key, ...]]:
    """Verify an answer, and return its file and keys. An answer contains keys only if the client used a join token.

    Raises PeerError if the answer's mac is not valid for this secret and this request.
    """
    mac = _answer_mac(secret, greeting, question, answer.file, answer.keys)
    if not hmac.compare_digest(mac, answer.mac):
        raise PeerError(0, "the answer was not made with our key")
    file = _decoded(_file, answer.file)
    if not question.token_id:
        return file, ()
    return file, _decoded(_keys, _crossed(secret, greeting, question, answer.keys))


def settings_in(answer: Answer, secret: bytes, greeting: Greeting, question: Question) -> bytes:
    """Decrypt and return the settings file in an answer; empty if the answer has no settings. Raises PeerError if the mac is
    wrong."""
    return _unsealed(secret, greeting, question, answer.settings, "settings")


def events_in(answer: Answer, secret: bytes, greeting: Greeting, question: Question) -> bytes:
    """Decrypt and return the events in an answer; empty if the answer has no events. Raises PeerError if the mac is wrong."""
    return _unsealed(secret, greeting, question, answer.events, "events")


def new_token() -> bytes:
    """Return a new join token: 160 random bits."""
    return secrets.token_bytes(TOKEN_BYTES)


def token_id(token: bytes) -> bytes:
    """Return an id for the join token. The id reveals nothing about the token, so it can be sent unencrypted."""
    return _subkey(token, "token id")[:TOKEN_ID_BYTES]


def token_text(token: bytes) -> str:
    """Return the token in human-readable form: 32 lower-case letters and digits."""
    return base64.b32encode(token).decode().lower()


def token_of(text: str) -> bytes:
    """Parse a token that a user has entered. Spaces, dashes and case are ignored. Raises RequestRefused (bad-token)."""
    bare = "".join(text.split()).replace("-", "").upper()
    try:
        token = base64.b32decode(bare)
    except (binascii.Error, ValueError):
        token = b""
    if len(token) != TOKEN_BYTES:
        raise RequestRefused(
            "bad-token", "this is no join token: `corolistener init` and `node add` print one of 32 characters"
        )
    return token


def _decoded(decoder: msgspec.msgpack.Decoder[T], body: bytes) -> T:
    try:
        return decoder.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, OverflowError) as error:
        raise PeerError(0, f"not a frame of config pull: {error}") from None


def _subkey(secret: bytes, purpose: str) -> bytes:
    """Derive a key for one purpose from the secret. The derived key reveals neither the secret nor other derived keys."""
    return hmac.digest(secret, b"corolistener pull 1 " + purpose.encode(), "sha256")


def _mac(key: bytes, *parts: bytes) -> bytes:
    """Return the mac of all parts. Each part is prefixed with its length, so different lists never give the same HMAC input."""
    state = hmac.new(key, digestmod="sha256")
    for part in parts:
        state.update(len(part).to_bytes(8, "big"))
        state.update(part)
    return state.digest()


def _question_mac(secret: bytes, greeting: Greeting, asked: Question) -> bytes:
    parts = [greeting.nonce, asked.nonce, asked.cluster, asked.token_id, *([asked.newcomer] if asked.newcomer else [])]
    parts += [b"leaver", str(asked.leaver).encode()] if asked.leaver else []
    parts += [b"rotation", asked.rotation] if asked.rotation else []
    return _mac(_subkey(secret, "question"), *parts)


def _answer_mac(secret: bytes, greeting: Greeting, question: Question, file: bytes, keys: bytes) -> bytes:
    asked = (greeting.nonce, question.nonce, question.cluster, question.token_id, question.mac)
    return _mac(_subkey(secret, "answer"), *asked, file, keys)


def _sealed(secret: bytes, greeting: Greeting, question: Question, plain: bytes, purpose: str) -> bytes:
    """Encrypt `plain`, and prepend a mac to the result. Returns b"" for empty input."""
    hidden = _crossed(secret, greeting, question, plain, purpose)
    return _seal(secret, greeting, question, hidden, purpose) + hidden if hidden else b""


def _unsealed(secret: bytes, greeting: Greeting, question: Question, sealed: bytes, purpose: str) -> bytes:
    """Verify and decrypt the output of `_sealed`. Raises PeerError if the mac does not match this secret and request."""
    mac, hidden = sealed[:MAC_BYTES], sealed[MAC_BYTES:]
    if sealed and not hmac.compare_digest(mac, _seal(secret, greeting, question, hidden, purpose)):
        raise PeerError(0, f"the {purpose} were not sent with our key")
    return _crossed(secret, greeting, question, hidden, purpose)


def _seal(secret: bytes, greeting: Greeting, question: Question, hidden: bytes, purpose: str) -> bytes:
    parts = (greeting.nonce, question.nonce, question.mac, *([question.events] if question.events else []))
    return _mac(_subkey(secret, f"{purpose} mac"), *parts, hidden)


def _crossed(secret: bytes, greeting: Greeting, question: Question, plain: bytes, purpose: str = "keys") -> bytes:
    """Encrypt or decrypt the bytes by XOR with a keystream. The keystream is specific to this connection and this purpose."""
    stream = itertools.chain.from_iterable(_blocks(_subkey(secret, purpose), greeting.nonce + question.nonce))
    return bytes(byte ^ mask for byte, mask in zip(plain, stream, strict=False))


def _blocks(key: bytes, nonces: bytes) -> Iterator[bytes]:
    for count in itertools.count():
        yield hmac.digest(key, nonces + count.to_bytes(8, "big"), "sha256")
