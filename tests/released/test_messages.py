"""Today's daemon understands what the previous release sends to other nodes, and that release understands today's answer."""

import json
import zlib

import msgspec
from released.growth import lost, releases_with
from released.record_peers import CHANNEL, REPLIES, REQUESTS

from corolistener.effects.store import sharing
from corolistener.wire import ports, pull, ring

unpacked = msgspec.msgpack.decode


def frames(path):
    return {name: bytes.fromhex(data) for name, data in json.loads(path.read_text()).items()}


@releases_with("ring.json")
def test_every_field_of_every_message_is_read_and_written(recorded):
    """Each field has a value other than its default, so a field that is not read is missed too."""
    for name, data in frames(recorded).items():
        again = ring.encode(ring.decode(data, 1))
        assert again[:4] == data[:4], name
        fields = unpacked(data[4:])
        assert list(lost(fields, unpacked(again[4:]), name)) == []


@releases_with("peers.json")
def test_config_pull(recorded):
    found = {name: data[pull.LENGTH_BYTES :] for name, data in frames(recorded).items()}
    assert pull.read_greeting(found["greeting"]) == pull.Greeting(CHANNEL.server_nonce, pull.VERSION)
    for request in REQUESTS:
        assert CHANNEL.open_request(pull.read_sealed_request(found[type(request).__name__])) == request
    for reply in REPLIES:
        assert CHANNEL.open_reply(found[type(reply).__name__]) == reply


@releases_with("peers.json")
def test_ports_and_queries_of_events(recorded):
    found = frames(recorded)
    again = {"ports": ports.encode(ports.decode(found["ports"]))}
    again |= {name: sharing.encode_query(unpacked(found[name], type=sharing.Question)) for name in ("newest", "during", "at")}
    again["sent"], found["sent"] = msgspec.msgpack.encode(sharing.decode_answer(found["sent"])), zlib.decompress(found["sent"])
    assert [place for name, data in again.items() for place in lost(unpacked(found[name]), unpacked(data), name)] == []
