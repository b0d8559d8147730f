"""The ledger's row that names the version of the shared settings. It has a salted checksum, and none of their content.

Safety rule 36, no early proof by a setting: A deadline uses the values that the lost node has announced in the committed
ledger. A node with outdated shared settings runs no fence agent, and accepts only the proofs `farewell` and `operator`.

Nodes may get the settings days apart. An outdated node may have an agent that an operator has corrected, or accept a proof that
the operator has forbidden. No node uses a version before the ledger has committed it. A longer stop time applies only after its
commit, and a shorter one at once. An armed watchdog keeps its timeout through a reload and a restart.
"""

from corolistener.core.ledger import replication
from corolistener.core.ledger.scope import LedgerScope
from corolistener.core.model.config import NO_SETTINGS, ConfigId
from corolistener.core.model.later import Extra

KIND = "settings"
KEY = "shared"


def row_for_version(config: ConfigId) -> Extra:
    """Return the row that puts this version into force."""
    return Extra(KIND, KEY, f"{config.version} {config.sha256}")


def recorded_version(s: LedgerScope) -> ConfigId:
    """Return the version that this node's ledger names. The row may not be committed yet."""
    found = s.replica.ledger.extras.get((KIND, KEY))
    if found is None:
        return NO_SETTINGS
    version, sha256, *_ = found.text.split()
    return ConfigId(int(version), sha256)


def are_settings_outdated(s: LedgerScope) -> bool:
    """Return whether this node must not rely on its fence agents and timeouts until it has other settings (safety rule 36).

    A half that is left alone is exempt. It needs a proof before it can commit the row, and may have no node to fetch from.
    """
    return (
        recorded_version(s) not in (NO_SETTINGS, s.config.shared.id) or _may_have_missed_update(s)
    ) and not replication.is_quorate_but_cannot_commit(s)


def _may_have_missed_update(s: LedgerScope) -> bool:
    """Return whether this node has shared settings, and has not yet received a member's newer ledger."""
    peers = s.group.peers.values() if s.config.shared.id != NO_SETTINGS and not s.replica.open else ()
    return any(peer.ledger > s.replica.version for peer in peers)
