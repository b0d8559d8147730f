"""Uses the Hellos to find the members whose ledger may lack committed changes. These members do not count as witnesses.
core/ledger/witnesses explains the rules."""

from collections import Counter
from collections.abc import Mapping

from corolistener.core.model.config import node_display_name
from corolistener.core.model.rows import Version
from corolistener.core.protocol.messages import Hello
from corolistener.ids import NodeId

NOTHING = Version()


def find_untrusted_ledgers(hellos: Mapping[NodeId, Hello]) -> dict[NodeId, str]:
    """Return the members whose ledger cannot be trusted, each with the reason.

    The function is pure, so all members get the same result from the same Hellos.
    """
    least = min(hello.ledger for hello in hellos.values())
    aliens = find_foreign_ledgers(
        {n: hello.owner for n, hello in hellos.items()}, any(hello.owned for hello in hellos.values())
    )
    found = {node: "its file was restored or copied" for node, hello in hellos.items() if hello.doubted}
    found |= {node: f"its ledger is of another cluster ({owner})" for node, owner in aliens.items()}
    for witness, hello in sorted(hellos.items()):
        for version, nodes in hello.heard:
            if version <= least or witness in aliens:
                continue
            for node in nodes:
                if node in hellos and node not in found and _has_ledger_gone_back(hellos[node], witness, version):
                    name = node_display_name(hello.nodes, witness)
                    found[node] = f"it has version {hellos[node].ledger}, and {name} remembers its version {version}"
    return found


def _has_ledger_gone_back(hello: Hello, witness: NodeId, remembered: Version) -> bool:
    """Return True if the sender of `hello` now has an older ledger version than it once reported to `witness`.

    Exception: the sender already shares a view with the witness, and the reported version is from this ring. The sender's
    heartbeat can then have overtaken its Hello, and reported a newer version than the Hello.
    """
    overtaken = witness in hello.view and remembered.ring == hello.ring.seq
    return NOTHING < hello.ledger < remembered and not overtaken


def find_foreign_ledgers(owners: Mapping[NodeId, str], owned: bool) -> dict[NodeId, str]:
    """Return the members whose ledger belongs to a different cluster than most ledgers, each with that cluster's id.

    - `owners`: the cluster that owns each member's ledger; '' if the ledger has no owner yet. If the two most common owners are
      tied, the right ledger is unknown, and all members with an owner are returned.
    - `owned`: True if at least one ledger has had a change. If False, the result is empty, because different owners are normal
      at that stage. If the few nodes that stored the first term are lost, the cluster opens a new first term with a new id.
    """
    if not owned:
        return {}
    counted = Counter(owner for owner in owners.values() if owner).most_common(2)
    if len(counted) == 2 and counted[0][1] == counted[1][1]:
        most = ""
    elif counted:
        most = counted[0][0]
    else:
        most = ""
    return {node: owner for node, owner in owners.items() if owner not in ("", most)}
