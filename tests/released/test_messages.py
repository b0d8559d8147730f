"""Today's daemon understands what each release sends to other nodes, and each release understands today's answer."""

import json
import zlib

import msgspec
from released.growth import lost, releases_with
from released.record_peers import CHANNEL, REPLIES, REQUESTS
from released.trees import HERE

from corolistener.effects.store import sharing
from corolistener.wire import ports, pull, ring

unpacked = msgspec.msgpack.decode


def frames(path):
    return {name: bytes.fromhex(data) for name, data in json.loads(path.read_text()).items()}


FIRST = {name.split()[0]: data for name, data in frames(HERE / "fcaa2b9/ring.json").items()}
PRESENT_NAMES = {
    "chapter": "term",
    "copies": "instances",
    "dirty": "held_resources",
    "excused": "maintenance",
    "lapsed": "lease_expired",
    "stray": "rogue",
    "wishes": "policy",
}
"""The names of the first release, which are read but not written."""


def with_present_names(value):
    if isinstance(value, list):
        return [with_present_names(each) for each in value]
    if isinstance(value, dict):
        return {PRESENT_NAMES.get(key, key): with_present_names(each) for key, each in value.items()}
    return value


@releases_with("ring.json")
def test_every_field_of_every_message_is_read_and_written(recorded):
    """Each field has a value other than its default, so a field that is not read is missed too."""
    for name, data in frames(recorded).items():
        again = ring.encode(ring.decode(data, 1))
        assert again[:4] == data[:4], name
        fields = unpacked(data[4:])
        if not name.endswith("MirrorReport"):  # its `copies` is a present name
            fields = with_present_names(fields)
        assert list(lost(fields, unpacked(again[4:]), name)) == []


def test_the_first_names_mean_the_same():
    fields = unpacked(FIRST["1"][4:])
    hello = ring.decode(FIRST["1"], 1)
    assert hello.ledger.term == fields["ledger"]["chapter"] != 0
    assert hello.inventory.instances[0].rogue
    for first, field, other in (("lapsed", "lease_expired", "held_resources"), ("dirty", "held_resources", "lease_expired")):
        hello = ring.decode(FIRST["1"][:4] + msgspec.msgpack.encode({**fields, first: False}), 1)
        assert (getattr(hello, field), getattr(hello, other)) == (False, True)
    assert ring.decode(FIRST["18"], 1).rows.maintenance[0].drained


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
