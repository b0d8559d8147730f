"""Fetches the copy of a VM's belongings over the port of `config pull`. So it is encrypted, and does not load the ring."""

import hashlib
from dataclasses import replace

from corolistener.core.protocol.actions import FetchCopy
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.effects.peer.pull import REACH_S, Pull, query_other_nodes
from corolistener.errors import ConfigError, EffectError
from corolistener.host.corosync_conf import Versions


def fetch_copy(asking: Pull, action: FetchCopy) -> bytes:
    """Return the copy from the first source that has it. Blocks. Raises EffectError."""
    why = "no member has it"
    asking = replace(asking, copy=(action.uuid, action.sha256), connect_s=REACH_S)
    try:
        nodes = read_facts(parse(Versions(asking.conf).read_bytes(), str(asking.conf))).nodes
        for addresses in (node.addresses for source in action.sources for node in nodes if node.nodeid == source):
            found = query_other_nodes(replace(asking, nodes=(addresses,)))
            for answer in found.answers:
                if hashlib.sha256(answer.shared).hexdigest() == action.sha256:
                    return answer.shared
            if found.failures:
                why = f"TCP port {asking.port} of {': '.join(found.failures[0])}"
    except ConfigError as error:
        why = str(error)
    raise EffectError("copy", why)
