"""Version 1 of the protocol of wire/pull. Only earlier releases need it (compatibility.md#the-old-protocol).

    S -> C   Greeting  server nonce
    C -> S   Question  client nonce, cluster, token id, mac, settings?, newcomer?, events?, leaver?, rotation?
    S -> C   Answer    file (node, cluster, version, text), keys, mac, settings, events      or   Refusal  code, why

One key per purpose is derived from the secret. Questions and answers are authenticated with HMAC-SHA256 over both nonces and
their fields. Keys, settings and events are encrypted with an HMAC-SHA256 keystream. corosync.conf is not encrypted.

`ask`, `reply_in`, `request_in` and `answer_with` translate from and to the messages of wire/pull.
"""

import hmac
import itertools
import secrets
from collections.abc import Iterator
from typing import Annotated

import msgspec

from corolistener.errors import PeerError
from corolistener.wire import pull
from corolistener.wire.pull import (
    EVENTS_MOST,
    FILE_MOST,
    FILTER_MOST,
    KEYS_BYTES_MOST,
    KEYS_MOST,
    NEWCOMER_MOST,
    NONCE_BYTES,
    ROTATION_MOST,
    SETTINGS_MOST,
    File,
    Greeting,
    Key,
    Name,
    Newcomer,
    Nonce,
    Refusal,
    Rotation,
    SealedRequest,
    TokenId,
    decoded,
)

MAC_BYTES = 32
CAPABLE = b"knows v2"
"""Ends the nonce of a client that would prefer version 2. The mac covers it. A server that has offered version 2 thus notices a
changed greeting."""

Mac = Annotated[bytes, msgspec.Meta(min_length=MAC_BYTES, max_length=MAC_BYTES)]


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
    token_id: TokenId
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


_question: msgspec.msgpack.Decoder[Question | SealedRequest] = msgspec.msgpack.Decoder(Question | SealedRequest)
_reply: msgspec.msgpack.Decoder[Answer | Refusal] = msgspec.msgpack.Decoder(Answer | Refusal)
_file = msgspec.msgpack.Decoder(File)
_newcomer = msgspec.msgpack.Decoder(Newcomer)
_rotation = msgspec.msgpack.Decoder(Rotation)
_keys = msgspec.msgpack.Decoder(Annotated[tuple[Key, ...], msgspec.Meta(max_length=KEYS_MOST)])


def ask(secret: bytes, greeting: Greeting, token_id: bytes, request: pull.Request) -> Question:
    """Return the question that stands for `request`. Raises PeerError if version 1 has no such question."""
    if isinstance(request, pull.GetShared):
        raise PeerError(0, "an earlier release has no shared settings")
    if isinstance(request, pull.Restart):
        raise PeerError(0, "it runs an earlier release")
    return question(
        *(secret, greeting, request.cluster, token_id),
        settings=isinstance(request, pull.GetSettings | pull.Join),
        newcomer=request.newcomer if isinstance(request, pull.Join) else None,
        events=request.wanted if isinstance(request, pull.GetEvents) else b"",
        leaver=request.node if isinstance(request, pull.Remove) else 0,
        rotation=request.rotation if isinstance(request, pull.Rotate) else None,
        mark=CAPABLE,
    )


def reply_in(body: bytes, secret: bytes, greeting: Greeting, asked: Question) -> pull.Reply | Refusal:
    """Decode, verify and decrypt the server's second frame. Raises PeerError."""
    found = read_reply(body)
    if isinstance(found, Refusal):
        return found
    exchange = (found, secret, greeting, asked)
    return pull.Reply(*verified(*exchange), settings_in(*exchange), events=events_in(*exchange))


def request_in(asked: Question, secret: bytes, greeting: Greeting) -> pull.Request | None:
    """Return the request for which a question stands, or None if it is not authentic. Raises PeerError."""
    if not authentic(asked, secret, greeting):
        return None
    if (rotation := rotation_in(asked, secret, greeting)) is not None:
        return pull.Rotate(asked.cluster, rotation)
    if asked.leaver:
        return pull.Remove(asked.cluster, asked.leaver)
    if asked.token_id:
        return pull.Join(asked.cluster, newcomer_in(asked))
    if asked.events:
        return pull.GetEvents(asked.cluster, asked.events)
    return pull.GetSettings(asked.cluster) if asked.settings else pull.GetFile(asked.cluster)


def answer_with(reply: pull.Reply | Refusal, secret: bytes, greeting: Greeting, asked: Question) -> Answer | Refusal:
    """Return the frame that carries `reply`."""
    if isinstance(reply, Refusal):
        return reply
    return answer(secret, greeting, asked, reply.file, reply.keys, reply.settings, reply.events)


def read_question(body: bytes) -> Question | SealedRequest:
    """Decode the client's frame, of either version. The result is not authenticated yet. Raises PeerError."""
    return decoded(_question, body)


def read_reply(body: bytes) -> Answer | Refusal:
    """Decode the server's second frame. Do not trust the result until `verified()` has checked it. Raises PeerError."""
    return decoded(_reply, body)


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
    mark: bytes = b"",
) -> Question:
    """Return a request for corosync.conf, with a new nonce that ends with `mark`.

    Optional arguments ask the server to act before answering: add `newcomer` to the nodelist, remove the node `leaver`, or
    perform the key rotation step `rotation`.
    """
    nonce = secrets.token_bytes(NONCE_BYTES - len(mark)) + mark
    who = msgspec.msgpack.encode(newcomer) if newcomer is not None else b""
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
    return decoded(_rotation, plain) if plain else None


def newcomer_in(question: Question) -> Newcomer | None:
    """Return the description of the joining machine, or None if the client does not ask to join. Raises PeerError."""
    return decoded(_newcomer, question.newcomer) if question.newcomer else None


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
    file = decoded(_file, answer.file)
    if not question.token_id:
        return file, ()
    return file, decoded(_keys, _crossed(secret, greeting, question, answer.keys))


def settings_in(answer: Answer, secret: bytes, greeting: Greeting, question: Question) -> bytes:
    """Decrypt and return the settings file in an answer; empty if the answer has no settings. Raises PeerError if the mac is
    wrong."""
    return _unsealed(secret, greeting, question, answer.settings, "settings")


def events_in(answer: Answer, secret: bytes, greeting: Greeting, question: Question) -> bytes:
    """Decrypt and return the events in an answer; empty if the answer has no events. Raises PeerError if the mac is wrong."""
    return _unsealed(secret, greeting, question, answer.events, "events")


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
