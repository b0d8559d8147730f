"""Writes peers.json, as hex: the frames of `config pull`, queries of events, and a packet of ports."""

import json
import sys
from datetime import UTC, datetime
from pathlib import Path

from corolistener.effects.store import reader, sharing
from corolistener.wire import ports, pull

SECRET, TIME = bytes(range(20)), datetime(2026, 1, 2, tzinfo=UTC)
CHANNEL = pull.Channel(SECRET, b"s" * pull.NONCE_BYTES, b"c" * pull.NONCE_BYTES, pull.token_id(SECRET))
KEYS = (pull.Key("key", b"shared"),)
REQUESTS = (
    pull.GetFile(b"web"),
    pull.GetSettings(b"web"),
    pull.GetShared(b"web", "a" * 64),
    pull.GetCopy(b"web", "b" * 36, "a" * 64),
    pull.GetEvents(b"web", b"?"),
    pull.Join(b"web", pull.Newcomer(("192.0.2.4",), ("192.0.2.5",), "n4", "3.1.7", 9), True),
    pull.Remove(b"web", 3),
    pull.Rotate(b"web", pull.Rotation(pull.Step.OFFER, KEYS)),
    pull.Restart(b"web", True),
)
REPLIES = (
    pull.Reply(pull.File(2, b"web", 7, b"totem {\n}\n", 5, (1, 3)), KEYS, b"settings", b"shared", b"events"),
    pull.Terms(("192.0.2.9", 5403), "vg", "192.0.2.0/24", True, "print"),
    pull.Refusal("bad-key", "no"),
)
ROW = {"id": 1, "time": TIME, "node": 2, "severity": "INFO", "code": "master", "fields": {"node": "2"}, "ring": "1.8"}


def pull_frames():
    frames = {"greeting": pull.Greeting(CHANNEL.server_nonce, pull.VERSION)}
    frames |= {type(each).__name__: CHANNEL.seal_request(each) for each in REQUESTS}
    frames |= {type(each).__name__: CHANNEL.seal_reply(each) for each in REPLIES}
    return {name: pull.frame(each) for name, each in frames.items()}


def ports_and_queries():
    items = [ports.Messages(10, 2, 1000, [b"hello"]), ports.Reached("all", 4, 3, (1, 2)), ports.Withdrawn("all")]
    row = {**ROW, "boot": "b", "boot_ms": 3, "process": "p", "number": 4}
    sent = sharing.Sent([row], True, [reader.Past(2, TIME, True, {"master": 2}, [{"id": 2}], {"node": 2})])
    return {
        "ports": ports.encode(ports.Packet(8, True, b"\x0a", items)),
        "newest": sharing.encode_query(sharing.Newest(reader.Wanted(TIME, TIME, "web", 2, ("master",), True), 5)),
        "during": sharing.encode_query(sharing.During("8.1", 5, ("master",))),
        "at": sharing.encode_query(sharing.At(TIME, "web")),
        "sent": sharing.zlib.compress(sharing.msgspec.msgpack.encode(sent)),
    }


if __name__ == "__main__":
    found = pull_frames() | ports_and_queries()
    Path(sys.argv[1], "peers.json").write_text(json.dumps({name: each.hex() for name, each in found.items()}, indent=1) + "\n")
