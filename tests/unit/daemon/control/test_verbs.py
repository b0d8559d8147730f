"""Every request on both sockets, as root and as another user, against the table in docs/reference/client.md."""

import os
import re
import socket
from pathlib import Path

import pytest
from searches.fuzz.asker import Readers

from corolistener.wire.control.frames import ADMIN, CLIENT, Decoder, encode
from unit.daemon.serving import VERBS, Told, serving

MANUAL = (Path(__file__).parents[4] / "docs/reference/client.md").read_text()
BOTH, CLIENT_ONLY = (set(re.findall("`(.*?)`", re.findall(rf"\n\| {row} \|.*", MANUAL)[0])) for row in ("both", "client"))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")
@pytest.mark.parametrize(
    ("root", "name", "permitted"),
    [
        (True, ADMIN, VERBS.keys() - CLIENT_ONLY),
        (True, CLIENT, BOTH | CLIENT_ONLY),
        (False, CLIENT, BOTH | CLIENT_ONLY),
        (False, ADMIN, BOTH),  # only possible if the socket's mode was changed
    ],
)
def test_only_the_documented_requests_are_permitted(tmp_path: Path, root: bool, name: str, permitted: set[str]) -> None:
    handler, path, passed = Told(), tmp_path / "run" / name, set()
    with serving(str(path.parent), handler):
        path.chmod(0o666)
        if root:
            (client := socket.socket(socket.AF_UNIX)).connect(str(path))
        else:
            client = (other := Readers(path)).connect()
            other.close()
        with client:
            client.settimeout(60)
            for verb in VERBS:
                client.sendall(encode({"id": 1, "verb": verb}))
                (answer,) = Decoder().feed(client.recv(65536))
                if "ok" in answer or answer["error"]["code"] != "not-permitted":
                    passed.add(verb)
    assert passed == permitted
    assert {verb for verb, _ in handler.asked} <= permitted
