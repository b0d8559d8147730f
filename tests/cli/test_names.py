"""Text for people names nodes by name, and a suggested command selects the node that it is about."""

import shlex

import pytest

from corolistener.cli.common import session
from corolistener.core.protocol.commands import node_word


@pytest.mark.parametrize(
    ("names", "words"),
    [
        ({2: "n1", 3: "n2"}, ["n1", "n2"]),
        ({1: "", 2: "node 2", 3: "n1"}, ["1", "2", "n1"]),
        ({1: "a b", 2: "$(x)"}, ["'a b'", "'$(x)'"]),
        ({1: "same", 2: "same"}, ["1", "2"]),
        ({1: "-f", 2: "a,b"}, ["1", "2"]),
        ({1: "2", 2: "1", 3: "01"}, ["001", "02", "3"]),
    ],
)
def test_the_word_for_a_node_selects_that_node(names: dict[int, str], words: list[str]) -> None:
    assert [node_word(node, names) for node in names] == words
    assert [session.meant(*shlex.split(word), list(names.items())) for word in words] == list(names)
