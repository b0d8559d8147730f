"""The protocol by which a node asks another node outside the ring, for example for corosync.conf before corosync runs.

One TCP connection carries one request. S is the server (a daemon), and C is the client:

    S -> C   Greeting       server nonce, highest protocol version
    C -> S   SealedRequest  client nonce, token id, encrypted Request
    S -> C   SealedReply    encrypted Reply, Terms or Refusal   or   Refusal, if the request cannot be decrypted

A frame is a 4-byte length (network order) and a msgpack array whose first element names its type. Both sides know a secret: the
cluster's key (the token id is empty), or a join token, which the token id identifies. HKDF-SHA256 derives one key for each
direction from the secret and both nonces. Each key encrypts one message, with AES-256-GCM. So:

- Only a holder of the secret can read or make a request or a reply.
- A recorded frame is useless in another connection, and a request cannot be sent back as a reply.
- An unencrypted Refusal is only shown to the user. No decision depends on it.
- There is no forward secrecy: the secret opens a recorded connection.

Frames from an unauthenticated peer are limited to GREETING_MOST, QUESTION_MOST or ANSWER_MOST bytes. The decoding functions
raise only PeerError, for any input.
"""

import base64
import binascii
import hmac
import secrets
from enum import Enum
from typing import TYPE_CHECKING, Annotated, NamedTuple, TypeVar

import msgspec

from corolistener.errors import PeerError, RequestRefused

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

VERSION = 2
PORT = 5406
"""The default TCP port for `config pull`.

The port is next to corosync's port 5405. There is no conflict, because corosync uses UDP and qnetd uses TCP port 5403. The port
is below the kernel's ephemeral range, and is not used by pcsd, pacemaker_remote, booth, dlm, libvirt or PostgreSQL.
"""

LENGTH_BYTES = 4
NONCE_BYTES = 32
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
"""Maximum size in bytes of a settings file in a reply."""
EVENTS_MOST = 64 * 1024
"""Maximum total size in bytes of the events in an answer."""
COPY_MOST = 1024 * 1024
"""Maximum size in bytes of the copy of a VM's belongings."""
ANSWER_MOST = FILE_MOST + COPY_MOST + KEYS_BYTES_MOST + 2 * SETTINGS_MOST + 5 * NODES_MOST + 256
OWN_MOST = 40
TOKEN_BYTES = 20
TOKEN_ID_BYTES = 8
ONCE = bytes(12)
"""The nonce of AES-GCM. It can be constant, because each key encrypts only one message."""

Address = Annotated[str, msgspec.Meta(max_length=64)]
Name = Annotated[bytes, msgspec.Meta(max_length=NAME_MOST)]
TokenId = Annotated[bytes, msgspec.Meta(max_length=TOKEN_ID_BYTES)]
Nonce = Annotated[bytes, msgspec.Meta(min_length=NONCE_BYTES, max_length=NONCE_BYTES)]


class Greeting(msgspec.Struct, frozen=True, array_like=True, tag="corolistener pull 1"):
    """The server's first frame. A server that is too old sends no `version`."""

    nonce: Nonce
    version: int = 1


class SealedRequest(msgspec.Struct, frozen=True, array_like=True, tag="request"):
    """The client's frame. `token_id` is empty if the client uses the cluster's key."""

    nonce: Nonce
    token_id: TokenId
    box: bytes


class SealedReply(msgspec.Struct, frozen=True, array_like=True, tag="reply"):
    """The server's second frame."""

    box: bytes


class Refusal(msgspec.Struct, frozen=True, array_like=True, tag="refusal"):
    """The server's rejection of a request.

    `code` is a stable error code. `why` is the reason for the user.
    """

    code: Annotated[str, msgspec.Meta(max_length=32)]
    why: Annotated[str, msgspec.Meta(max_length=200)]


class Terms(msgspec.Struct, frozen=True, array_like=True, tag="terms"):
    """What a machine needs to join a cluster with mirrors. The server has changed nothing, and the token is not spent.

    - `qnetd`: host and port of the quorum device's server.
    - `group`, `network`: the server's settings for mirrors.
    - `second`: True if the cluster has only one other node.
    - `fingerprint`: that of the server's `group` (host/volume_groups), or ''.
    """

    qnetd: tuple[str, int] | None = None
    group: str | None = None
    network: str | None = None
    second: bool = False
    fingerprint: str = ""


class File(msgspec.Struct, frozen=True, array_like=True):
    """The corosync.conf of `node`, with the cluster_name and config_version from the text.

    - `clock_ms`: the node's wall clock time when it answered, in ms since 1970.
    - `hears`: the nodes to which this node's corosync has a connected link.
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


# -- the requests, one for each purpose


class Request(msgspec.Struct, frozen=True, array_like=True):
    """Base of the requests. `cluster` is the name in the client's corosync.conf; if it is empty, any cluster answers."""

    cluster: Name


class GetFile(Request, frozen=True, tag="file"):
    """Asks for corosync.conf."""


class GetSettings(Request, frozen=True, tag="settings"):
    """Asks for the server's own settings file, and for the shared settings that it uses."""


class GetShared(Request, frozen=True, tag="shared"):
    """Asks for one version of the shared settings."""

    sha256: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class GetCopy(Request, frozen=True, tag="copy"):
    """Asks for a copy of a VM's belongings. The reply has it in `shared`."""

    uuid: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f-]{36}\Z")]
    sha256: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class GetEvents(Request, frozen=True, tag="events"):
    """Asks for stored events. effects/store/sharing encodes `wanted`."""

    wanted: Annotated[bytes, msgspec.Meta(max_length=FILTER_MOST)]


class Join(Request, frozen=True, tag="join"):
    """Spends a join token for the keys and the settings. With `newcomer`, the server first checks and lists that machine.

    With `asks_terms`, a cluster that has `Terms` only answers with them.
    """

    newcomer: Newcomer | None = None
    asks_terms: bool = False


class Remove(Request, frozen=True, tag="remove"):
    """Asks to remove a node that has left from the nodelist."""

    node: Annotated[int, msgspec.Meta(ge=1, le=2**32 - 1)]


class Rotate(Request, frozen=True, tag="rotate"):
    """Asks for one step of a key rotation."""

    rotation: Rotation


class Restart(Request, frozen=True, tag="restart"):
    """Asks whether the daemon can be restarted without harm. With `now`, it restarts if a setting waits for that."""

    now: bool


class Reply(msgspec.Struct, frozen=True, array_like=True, tag="done"):
    """The result of a request: the server's corosync.conf afterwards, and what the request has asked for.

    `settings` is the server's own settings file.
    """

    file: File
    keys: Annotated[tuple[Key, ...], msgspec.Meta(max_length=KEYS_MOST)] = ()
    settings: bytes = b""
    shared: bytes = b""
    events: bytes = b""


T = TypeVar("T")

_greeting = msgspec.msgpack.Decoder(Greeting)
_sealed_request = msgspec.msgpack.Decoder(SealedRequest)
_request: msgspec.msgpack.Decoder[Request] = msgspec.msgpack.Decoder(
    GetFile | GetSettings | GetShared | GetCopy | GetEvents | Join | Remove | Rotate | Restart
)
_sealed: msgspec.msgpack.Decoder[SealedReply | Refusal] = msgspec.msgpack.Decoder(SealedReply | Refusal)
_reply: msgspec.msgpack.Decoder[Reply | Refusal | Terms] = msgspec.msgpack.Decoder(Reply | Refusal | Terms)


class Channel(NamedTuple):
    """The encryption of one connection. Use each direction only once. The first use takes as long as `load_cipher`."""

    secret: bytes
    server_nonce: bytes
    client_nonce: bytes
    token_id: bytes = b""

    def seal_request(self, request: Request) -> SealedRequest:
        """Encrypt the client's request."""
        return SealedRequest(self.client_nonce, self.token_id, self._encrypt("request", request))

    def open_request(self, sealed: SealedRequest) -> Request | None:
        """Return the request, or None if it was not made with this secret for this connection. Raises PeerError."""
        plain = self._decrypt("request", sealed.box)
        return None if plain is None else decode_frame_part(_request, plain)

    def seal_reply(self, reply: Reply | Refusal | Terms) -> SealedReply:
        """Encrypt the server's reply."""
        return SealedReply(self._encrypt("reply", reply))

    def open_reply(self, body: bytes) -> Reply | Refusal | Terms:
        """Decode and decrypt the server's second frame. Raises PeerError."""
        sealed = decode_frame_part(_sealed, body)
        if isinstance(sealed, Refusal):
            return sealed
        if (plain := self._decrypt("reply", sealed.box)) is None:
            raise PeerError(0, "the answer was not made with our key")
        return decode_frame_part(_reply, plain)

    def _encrypt(self, direction: str, message: msgspec.Struct) -> bytes:
        return self._derive_cipher(direction).encrypt(ONCE, msgspec.msgpack.encode(message), self.token_id)

    def _decrypt(self, direction: str, box: bytes) -> bytes | None:
        from cryptography.exceptions import InvalidTag

        try:
            return self._derive_cipher(direction).decrypt(ONCE, box, self.token_id)
        except InvalidTag:
            return None

    def _derive_cipher(self, direction: str) -> "AESGCM":
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM
        from cryptography.hazmat.primitives.hashes import SHA256
        from cryptography.hazmat.primitives.kdf.hkdf import HKDF

        purpose = f"corolistener pull {VERSION} {direction}".encode()
        return AESGCM(HKDF(SHA256(), 32, self.server_nonce + self.client_nonce, purpose).derive(self.secret))


def load_cipher() -> None:
    """Import `cryptography`. A starved machine needs seconds for that, so do it before the time limit of an exchange begins."""
    Channel(b"", b"", b"").seal_reply(Refusal("", ""))


def new_client_channel(secret: bytes, greeting: Greeting, token_id: bytes = b"") -> Channel:
    """Return the client's side of a connection, with a new nonce."""
    return Channel(secret, greeting.nonce, secrets.token_bytes(NONCE_BYTES), token_id)


def frame(message: msgspec.Struct) -> bytes:
    """Return the bytes of a frame, including the length."""
    body = msgspec.msgpack.encode(message)
    return len(body).to_bytes(LENGTH_BYTES, "big") + body


def decode_length(head: bytes, most: int) -> int:
    """Decode a frame's length prefix and return the body size. Raises PeerError if the size is invalid or exceeds `most`."""
    size = int.from_bytes(head, "big")
    if len(head) != LENGTH_BYTES or not 0 < size <= most:
        raise PeerError(0, f"not a frame of config pull: {size} bytes announced, at most {most} expected")
    return size


def read_greeting(body: bytes) -> Greeting:
    """Decode the server's first frame. Raises PeerError."""
    return decode_frame_part(_greeting, body)


def read_sealed_request(body: bytes) -> SealedRequest:
    """Decode the client's frame. The result is not authenticated yet. Raises PeerError."""
    return decode_frame_part(_sealed_request, body)


def new_greeting() -> Greeting:
    """Return the server's greeting with a new nonce."""
    return Greeting(secrets.token_bytes(NONCE_BYTES), VERSION)


def new_token() -> bytes:
    """Return a new join token: 160 random bits."""
    return secrets.token_bytes(TOKEN_BYTES)


def token_id(token: bytes) -> bytes:
    """Return an id for the join token. The id reveals nothing about the token, so it can be sent unencrypted."""
    return hmac.digest(token, b"corolistener pull 1 token id", "sha256")[:TOKEN_ID_BYTES]


def format_token(token: bytes) -> str:
    """Return the token in human-readable form: 32 lower-case letters and digits."""
    return base64.b32encode(token).decode().lower()


def parse_token(text: str) -> bytes:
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


def decode_frame_part(decoder: msgspec.msgpack.Decoder[T], body: bytes) -> T:
    """Decode a part of a frame. Raises PeerError."""
    try:
        return decoder.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, OverflowError) as error:
        raise PeerError(0, f"not a frame of config pull: {error}") from None
