"""Properties of the codecs that read bytes of clients and of other daemons. test_codec checks them with hypothesis.

For a coverage-guided run, install atheris, then: PYTHONPATH=tests python -m searches.fuzz.codec -max_total_time=600
"""

import contextlib
import gc
import inspect
import json
import sys
import tempfile
from pathlib import Path

from corolistener.daemon.programs.port_table import PortTable
from corolistener.errors import RequestRefused
from corolistener.wire import ports
from corolistener.wire.control.arguments import validate_arguments
from corolistener.wire.control.fields import parse_args
from corolistener.wire.control.frames import LENGTH, Decoder, FrameError, compact_json, encode, parse_request
from corolistener.wire.control.programs import PortMessage

from .model import VALID

ITEMS: list[ports.Item] = [ports.Messages(7, None, 0, [b"a"]), ports.Reached("b", 1, 0, (1,)), ports.Withdrawn("b")]
SEEDS = (
    *(compact_json({"id": 1, "verb": verb, "args": args[0]}) for verb, args in VALID.items()),
    compact_json({"send": 7, "data": "YQ==", "node": 2}),
    encode({"id": 1, "verb": "status"}) * 2,
    ports.encode(ports.Packet(0, True, b"\7", ITEMS)),
)


def read(data: bytes, step: int) -> list[str]:
    """Return the frames and errors in `data`, which arrives in pieces of `step` bytes."""
    decoder, found = Decoder(), []
    for at in range(0, len(data), step):
        piece = data[at : at + step]
        while True:
            try:
                for frame in decoder.feed(piece):
                    found.append(str(list(frame)))
                    with contextlib.suppress(RequestRefused):
                        parse_args(frame, PortMessage) if "send" in frame else validate_arguments(*parse_request(frame)[1:])
                break
            except FrameError as error:
                found.append(str(error))
                if error.ends:
                    return found
                piece = b""
    return found


def holds(data: bytes) -> None:
    """Any bytes give values or the documented errors, and the same ones however they are cut."""
    for stream in (data, LENGTH.pack(len(data)) + data):
        assert read(stream, len(stream) + 1) == read(stream, len(stream) // 5 + 1)
    if (packet := ports.decode(data)) is not None:
        assert ports.decode(ports.encode(packet)) == packet
        table = PortTable(1)
        table.apply_group_change((1, 2), True)
        for node in (1, 2):
            table.apply_packet(node, packet)


def main() -> None:
    import atheris

    modules = {each.__module__ for each in (validate_arguments, PortTable, parse_args, ports.decode, Decoder, json.JSONDecoder)}
    for each in gc.get_objects():
        if inspect.isfunction(each) and each.__module__ in modules:
            atheris.instrument_func(each)
    with tempfile.TemporaryDirectory() as corpus:
        for number, seed in enumerate(SEEDS):
            Path(corpus, str(number)).write_bytes(seed)
        atheris.Setup([*sys.argv, corpus], holds)
        atheris.Fuzz()


if __name__ == "__main__":
    main()
