"""The limits of the control verb `mirror`."""

import pytest

from corolistener.core.protocol.mirrors import MirrorRequest, MirrorVerb
from corolistener.errors import RequestRefused
from corolistener.wire.control.mirrors import parse_mirror_request

LARGEST = {"action": "create", "name": "a" * 48, "id": "f" * 16, "size": 64 << 40, "peer": 2, "source": "/" * 500}
BAD = {
    "action": [None, "shrink"],
    "name": [None, 1, "", "a" * 49, "-a", "a/b", "a_tmeta1", "a\n", "ä"],
    "id": [None, "", "f" * 17, "F" * 16],
    "size": [None, "4M", True, 3 << 20, (4 << 20) + 1, 65 << 40],
    "peer": [0, "n2"],
    "source": [1, "a", "/a\n", "/" + "ä" * 250],
}


def test_a_mirror_is_created_for_the_node_that_is_asked():
    expected = MirrorRequest(MirrorVerb.CREATE, "a" * 48, "f" * 16, 64 << 40, 1, 2, "/" * 500)
    assert parse_mirror_request(LARGEST | {"node": 3}, 1) == expected


@pytest.mark.parametrize("key", BAD)
def test_a_bad_argument_is_named(key):
    for value in BAD[key]:
        with pytest.raises(RequestRefused, match=f"^{key}: "):
            parse_mirror_request(LARGEST | {key: value}, 1)
