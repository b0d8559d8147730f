"""Frames of `config pull`: valid exchanges succeed, forged frames are refused, and bad bytes raise only PeerError."""

import contextlib

import msgspec
import pytest
from gate import examples
from hypothesis import given, settings
from hypothesis import strategies as st

from corolistener.errors import PeerError, RequestRefused
from corolistener.wire import pull

SECRET = bytes(range(32))
FILE = pull.File(7, b"VMmanager", 12, b"totem {\n}\n")
KEYS = (pull.Key("authkey", b"\0" * 128), pull.Key("key", b"k" * 32))
CHANNEL = pull.Channel(SECRET, b"s" * pull.NONCE_BYTES, b"c" * pull.NONCE_BYTES, b"12345678")
REPLY = pull.Reply(FILE, KEYS)
REQUESTS = [
    pull.GetFile(b"c"),
    pull.GetSettings(b"c"),
    pull.GetShared(b"c", "a" * 64),
    pull.GetEvents(b"c", b"e" * pull.FILTER_MOST),
    pull.Join(b"c" * pull.NAME_MOST, pull.Newcomer(("a" * 64,) * 8, ("a" * 64,) * pull.OWN_MOST, "n" * 64, "v" * 32, 2**62)),
    pull.Remove(b"c", 3),
    pull.Rotate(b"c", pull.Rotation(pull.Step.OFFER, (pull.Key("authkey", b"new key " * 32),))),
]


def body(message: msgspec.Struct) -> bytes:
    return pull.frame(message)[pull.LENGTH_BYTES :]


def test_what_is_framed_is_read_back() -> None:
    greeting = pull.new_greeting()
    refusal = pull.Refusal("other-key", "this node has another key")
    assert len(body(greeting)) <= pull.GREETING_MOST
    assert pull.read_greeting(body(greeting)) == greeting
    assert CHANNEL.open_reply(body(refusal)) == refusal


def test_the_length_in_front_is_that_of_the_body() -> None:
    framed = pull.frame(CHANNEL.seal_reply(REPLY))
    head, rest = framed[: pull.LENGTH_BYTES], framed[pull.LENGTH_BYTES :]
    assert pull.decode_length(head, pull.ANSWER_MOST) == len(rest)


@pytest.mark.parametrize("head", [b"", b"\0\0\0", b"\0\0\0\0", b"\0\0\0\x41", b"\xff\xff\xff\xff", b"GET "])
def test_a_length_that_is_none_or_too_long_is_refused_before_anything_is_read(head: bytes) -> None:
    with pytest.raises(PeerError):
        pull.decode_length(head, pull.GREETING_MOST)


@pytest.mark.parametrize("asked", REQUESTS, ids=lambda each: type(each).__name__)
def test_a_request_opens_only_with_its_secret_in_its_connection(asked):
    channel = pull.new_client_channel(SECRET, pull.new_greeting(), b"12345678")
    sealed = channel.seal_request(asked)
    assert len(body(sealed)) <= pull.QUESTION_MOST
    assert msgspec.msgpack.encode(asked)[1:] not in body(sealed)
    assert channel.open_request(pull.read_sealed_request(body(sealed))) == asked
    for field in channel._fields:
        assert channel._replace(**{field: b"x" * 32}).open_request(sealed) is None
    with pytest.raises(PeerError, match="not made with our key"):
        channel.open_reply(body(pull.SealedReply(sealed.box)))


def test_the_longest_reply_fits_and_a_damaged_reply_is_refused():
    file = pull.File(2**32 - 1, b"n" * pull.NAME_MOST, 2**63, b"x" * pull.TEXT_MOST, 2**62, (2**32 - 1,) * pull.NODES_MOST)
    keys, settings = (pull.Key("k" * pull.NAME_MOST, b"s" * pull.KEY_MOST),) * pull.KEYS_MOST, b"s" * pull.SETTINGS_MOST
    reply, channel = pull.Reply(file, keys, settings, settings), pull.Channel(SECRET, b"s", b"c")
    sent = body(channel.seal_reply(reply))
    assert len(sent) <= pull.ANSWER_MOST
    assert channel.open_reply(sent) == reply
    with pytest.raises(PeerError):
        channel.open_reply(sent[:-1] + bytes([sent[-1] ^ 1]))


def test_a_reply_does_not_show_the_keys() -> None:
    for key in KEYS:
        assert key.secret[:16] not in body(CHANNEL.seal_reply(REPLY))


@given(st.data())
def test_no_changed_byte_of_an_answer_changes_what_is_believed(data: st.DataObject) -> None:
    raw = bytearray(body(CHANNEL.seal_reply(REPLY)))
    at = data.draw(st.integers(0, len(raw) - 1))
    raw[at] ^= data.draw(st.integers(1, 255))
    with contextlib.suppress(PeerError):
        assert CHANNEL.open_reply(bytes(raw)) == REPLY


def mutations() -> st.SearchStrategy[bytes]:
    """Generate valid frames that are truncated, extended or overwritten, and random bytes."""
    frames = (pull.new_greeting(), CHANNEL.seal_request(REQUESTS[0]), CHANNEL.seal_reply(REPLY), pull.Refusal("c", "w"))
    honest = [body(message) for message in frames]
    cut = st.builds(lambda raw, size: raw[:size], st.sampled_from(honest), st.integers(0, 300))
    longer = st.builds(lambda raw, more: raw + more, st.sampled_from(honest), st.binary(max_size=40))
    over = st.builds(
        lambda raw, at, more: raw[:at] + more + raw[at + len(more) :],
        st.sampled_from(honest),
        st.integers(0, 200),
        st.binary(min_size=1, max_size=8),
    )
    deep = st.integers(1, 5000).map(lambda depth: b"\x91" * depth)
    values = st.recursive(
        st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.binary(max_size=40) | st.text(max_size=20),
        lambda inner: st.lists(inner, max_size=6) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
        max_leaves=12,
    )
    return st.one_of(st.binary(max_size=300), cut, longer, over, deep, values.map(msgspec.msgpack.encode))


@settings(max_examples=examples(400))
@given(mutations())
def test_no_bytes_raise_anything_but_peer_error(raw: bytes) -> None:
    for read in (pull.read_greeting, pull.read_sealed_request, CHANNEL.open_reply):
        with contextlib.suppress(PeerError):
            read(raw)


@given(st.binary(max_size=200))
def test_authentic_nonsense_is_a_peer_error_too(plain: bytes) -> None:
    """Even a peer that has our key cannot make the reader raise anything but PeerError."""
    box = CHANNEL._derive_cipher("reply").encrypt(pull.ONCE, plain, CHANNEL.token_id)
    with contextlib.suppress(PeerError):
        CHANNEL.open_reply(body(pull.SealedReply(box)))


@given(st.binary(min_size=pull.TOKEN_BYTES, max_size=pull.TOKEN_BYTES))
def test_a_token_survives_being_copied_by_people(token: bytes) -> None:
    text = pull.format_token(token)
    assert len(text) == 32
    assert text == text.lower()
    assert pull.parse_token(f" {text[:8]}-{text[8:16].upper()} {text[16:]}\n") == token


@pytest.mark.parametrize("text", ["", "x", "a" * 31, "a" * 33, "1" * 32, "ä" * 32, "=" * 32, "a" * 40, "\0" * 32])
def test_what_is_no_token_is_refused_as_the_operator_s_mistake(text: str) -> None:
    with pytest.raises(RequestRefused) as refused:
        pull.parse_token(text)
    assert refused.value.code == "bad-token"


@given(st.text(max_size=60))
def test_no_text_raises_anything_but_request_refused(text: str) -> None:
    with contextlib.suppress(RequestRefused):
        pull.parse_token(text)


def test_a_token_s_name_does_not_tell_the_token() -> None:
    token = pull.new_token()
    assert len(pull.token_id(token)) == pull.TOKEN_ID_BYTES
    assert pull.token_id(token) not in token
    assert pull.token_id(pull.new_token()) != pull.token_id(token)
