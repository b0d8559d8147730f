"""Replaces this node's corosync.conf if it differs from the file of most nodes (confchange/majority). Blocks.

The other nodes are asked over the port of `config pull`, because the differing file may have broken the ring.
"""

import contextlib
from dataclasses import dataclass, replace

from corolistener.confchange import majority
from corolistener.core.model.config import ConfigId
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.effects.peer.pull import Answered, Pull, query_other_nodes
from corolistener.errors import ConfigError
from corolistener.host.corosync_conf import EDITED, Versions
from corolistener.ids import NodeId

ASK_S = 1.0
"""Timeout for one round of requests. It is short, because the ring may be stalled until the file is replaced."""


@dataclass(frozen=True, slots=True)
class Outvoted:
    """A replacement of corosync.conf.

    - `nodes`: the nodes that have the new file.
    - `kept`: the path of a copy of the old file.
    - `cut`: True if the old file may have cut links to other nodes.
    """

    nodes: tuple[NodeId, ...]
    kept: str
    cut: bool


def install_majority_file(wanted: Pull, versions: Versions, known: ConfigId | None = None) -> Outvoted | None:
    """Install the file of most nodes if the local file must give way, else return None. Raises ConfigError, EffectError.

    `known` is the file that the daemon last stored or accepted.
    """
    own = versions.read_bytes()
    answers = _fetch_files_of_nodes(wanted, [own, versions.in_force])
    me = wanted.me or next((each.here for each in answers.values() if each.here is not None), None)
    if me is None:
        return None
    nodes = majority.nodes_with_prevailing_file(own, {node: each.text for node, each in answers.items()}, me, known)
    if not nodes or versions.read_bytes() != own:
        return None
    theirs = answers[nodes[0]]
    versions.in_force = theirs.text  # the old file is then saved as a manual edit, and not as the copy of a valid version
    told = dict(versions.install(theirs.id, theirs.text, me, force=True))
    return Outvoted(tuple(sorted(nodes)), told.get(EDITED, ""), majority.may_cut_links(own, theirs.text))


def _fetch_files_of_nodes(wanted: Pull, texts: list[bytes]) -> dict[NodeId, Answered]:
    """Ask the nodes that `texts` list. Then ask the nodes that only the answers list, because the local file may lack them."""
    answers: dict[NodeId, Answered] = {}
    asked: set[tuple[str, ...]] = set()
    for _ in range(2):
        new = {addresses for text in texts for addresses in _addresses_of_other_nodes(text, wanted.me)} - asked
        if new:
            found = query_other_nodes(replace(wanted, nodes=tuple(sorted(new)), timeout_s=ASK_S))
            answers |= {each.node: each for each in found.answers}
        asked |= new
        texts = [each.text for each in answers.values()]
    return answers


def _addresses_of_other_nodes(text: bytes, me: NodeId | None) -> list[tuple[str, ...]]:
    with contextlib.suppress(ConfigError):
        return [node.addresses for node in read_facts(parse(text)).nodes if node.nodeid != me and node.addresses]
    return []
