"""Sabotages of the rules about restarts, a node's knowledge of its VMs, leaving, and corosync.conf."""

from typing import Any

from corolistener.core.broken import Broken
from corolistener.core.configuration.local_file import LocalFile
from corolistener.core.fencing import proofs
from corolistener.core.ledger import adopted
from corolistener.core.mastership import differences, mastership
from corolistener.core.membership import formation
from corolistener.core.vms import departure, unlisted
from corolistener.core.vms.watchdog import dangers

SABOTAGES: dict[str, list[tuple[Any, str, Any]]] = {
    "a second hello of a restarted daemon is taken for a return": [
        (formation, "_staying", lambda hellos, current: frozenset())
    ],
    "a broken node starves its watchdog": [(Broken, "quiet", property(lambda self: False))],
    "a blank node names its VMs before it could write anything": [
        (unlisted, "named", lambda s: True),
        (adopted, "unstored", lambda s, node: []),
        (adopted, "keeps_removed", lambda *_: False),
    ],
    "a new node suspends VMs that no ledger knows": [(unlisted, "unknown", lambda s, name: False)],
    "corosync may run with more than the file says": [(LocalFile, "bump_version", lambda *_: None)],
    "other settings of members are not told": [(differences, "differences", lambda s: ())],
    "a node without a hypervisor is believed to run nothing": [
        (proofs, "_at_rest", lambda s, node, inventory: True),
        (departure, "told_at_rest", lambda s: True),
        (mastership, "_blind", lambda s: False),
        (dangers, "suspended", lambda s: s.instances.quiet or not s.config.vms.hypervisor),
    ],
}
