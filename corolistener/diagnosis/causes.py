"""Which problem follows from which, and the order in which a person reads them."""

from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from enum import StrEnum
from typing import NamedTuple

from corolistener.answers.diagnosis import Problem
from corolistener.diagnosis.rule import LEVELS, Fault


class Effects(NamedTuple):
    """What a cause explains: anywhere, on its own node, and about its own subject."""

    anywhere: AbstractSet[str] = frozenset()
    on_node: AbstractSet[str] = frozenset()
    on_subject: AbstractSet[str] = frozenset()


class Circumstance(StrEnum):
    """A cause that is no problem itself: an open incident, or planned work. Only notifications know these."""

    ABSENCE = "a node is away or in maintenance"
    UPGRADE = "the nodes are upgraded in turn"
    OUTAGE = "VMs or the service are down"
    FAILED_LINKS = "a node has lost a network or a storage"
    FAILED_STORAGE = "a storage has failed with such a link"


NO_ROOM = {"no-room-for-failover", "reserve-too-small"}
NO_ARBITER = {"arbiter-not-ready", "failover-blocked/no-arbiter"}
NO_SUCCESSOR = {"failover-blocked/no-master"}
FEWER_NODES = {
    *NO_ROOM,
    *NO_ARBITER,
    *NO_SUCCESSOR,
    "failover-blocked/no-quorum",
    "failover-blocked/no-ledger",
    "failover-blocked/not-in-sync",
    "failover-blocked/no-replica",
    "failover-blocked/no-standby",
    "failover-blocked/hold-ends",
}
TAKEOVER = {"waits-to-go-on", "cannot-go-on-alone", "needs-operator", "duty-waits"}
NO_LEASE = {"no-lease", "node-isolated", "reset-coming", "vms-suspended/no-lease"}
NO_QUORUM = NO_LEASE | TAKEOVER | {"node-absent", "arbiter-refused", "ledger-closed", "vms-down/no-quorum", "vms-in-doubt"}
NO_HEARTBEAT = {"heartbeat-disk-lost", "heartbeat-missing", "storage-slow/heartbeat", "node-takes-no-vms/disk-lost"}
WITHOUT_COPY = {"mirror-behind", "mirror-frozen", "mirror-unusable"}
OF_ABSENT_NODE = {"vms-in-doubt", "vms-down/no-room", "vms-held-up/lock", "maintenance/leaving", *WITHOUT_COPY}
ONE_COPY = {"failover-blocked/mirror-behind", "reserve-too-small"}

CAUSES = {
    "daemon-broken": Effects(NO_LEASE),
    "node-too-old": Effects(
        FEWER_NODES | NO_QUORUM | {"no-quorum", "no-master", "on-hold", "hold-unconfirmed"},
        OF_ABSENT_NODE | NO_HEARTBEAT | {"node-held", "proof-missing", "vms-down/no-proof"},
    ),
    "node-held": Effects(FEWER_NODES | TAKEOVER | {"on-hold", "no-lease"}, {"vms-in-doubt"}),
    "panic": Effects({"vms-down/panic"}),
    "disarmed": Effects({"vms-down/disarmed"}),
    "corosync-foreign": Effects({"no-quorum"}),
    "link-missing": Effects({"corosync-stopped", "no-quorum", "no-lease"}),
    "corosync-stopped": Effects({"no-quorum"}),
    "node-cut-off": Effects(
        {"no-quorum", "no-lease", "proof-missing", "node-absent"},
        NO_HEARTBEAT | {"storage-failed", "storage-slow", "vms-cut-off", "uplink-down", "cannot-be-master"},
    ),
    "no-quorum": Effects(NO_QUORUM),
    "state-disk-failed": Effects(NO_ROOM | {"failover-blocked/state-disk", "needs-operator/state-disk"}, {"cannot-be-master"}),
    "proof-missing": Effects(FEWER_NODES | TAKEOVER | {"vms-down/no-proof"}, OF_ABSENT_NODE),
    "node-absent": Effects(FEWER_NODES | TAKEOVER, OF_ABSENT_NODE),
    "no-lease": Effects(NO_LEASE),
    "node-disallowed": Effects(FEWER_NODES, NO_LEASE | {"storage-failed"}),
    "mirror-disk-failed": Effects(ONE_COPY, {"mirror-frozen", "mirror-unusable", "mirror-apart", "storage-failed/mirrors"}),
    "storage-failed/mirrors": Effects(on_node={"mirror-apart"}),
    "storage-failed/everywhere": Effects(on_subject={"storage-failed"}),
    "storage-failed": Effects(NO_ROOM, NO_HEARTBEAT | {"vms-down/storage", "vms-suspended/storage"}),
    "heartbeat-disk-lost": Effects(NO_ARBITER, NO_HEARTBEAT),
    "node-takes-no-vms/disk-lost": Effects(NO_ROOM, {"heartbeat-missing"}),
    "node-takes-no-vms/no-watchdog": Effects(NO_ROOM),
    "node-takes-no-vms/hypervisor-silent": Effects(NO_ROOM, {"vms-in-doubt"}),
    "storage-slow/heartbeat": Effects(NO_ARBITER, {"heartbeat-missing"}, {"storage-slow"}),
    "heartbeat-missing": Effects(NO_ARBITER),
    "arbiter-not-ready": Effects(NO_ARBITER),
    "vms-cut-off": Effects(NO_ROOM),
    "uplink-down": Effects(NO_ROOM),
    "cannot-be-master": Effects(NO_SUCCESSOR | {"no-master"}),
    "mirror-unreadable": Effects(ONE_COPY | {"mirror-missing"}),
    "mirror-step-failed": Effects(on_node={"mirror-missing"}),
    "mirror-missing": Effects(ONE_COPY, WITHOUT_COPY),
    "mirror-unusable": Effects(ONE_COPY | {"vms-down/mirror"}, WITHOUT_COPY),
    "mirror-apart": Effects(ONE_COPY | {"mirror-behind/apart", "mirror-frozen"}),
    "mirror-kept": Effects(ONE_COPY),
    "mirror-kept-apart": Effects(ONE_COPY),
    "mirror-host-removed": Effects(ONE_COPY | NO_ROOM),
    "mirror-behind": Effects(ONE_COPY),
    "mirror-differs-widely": Effects(on_node={"mirror-differs"}),
    "disk-unusable": Effects({"failover-blocked/finding"}),
    "maintenance/leaving": Effects(NO_ROOM, {"daemon-changing"}),
    "maintenance/host": Effects(NO_ROOM),
    Circumstance.ABSENCE: Effects(
        {
            "node-absent",
            "failover-blocked",
            "no-room-for-failover",
            "reserve-too-small",
            "arbiter-not-ready",
            "vms-unprotected",
            "vms-misplaced",
            "mirror-behind",
        }
    ),
    Circumstance.UPGRADE: Effects({"versions-differ", "settings-differ"}),
    Circumstance.OUTAGE: Effects(
        {
            "proof-missing",
            "waits-to-go-on",
            "cannot-go-on-alone",
            "needs-operator",
            "no-master",
            "duty-failed",
            "duty-waits",
            "duty-doubtful",
            "vms-down",
            "vms-held-up",
            "vms-in-doubt",
            "vms-suspended",
            "mirror-frozen",
            "mirror-unusable",
        }
    ),
    Circumstance.FAILED_LINKS: Effects({"storage-failed", "device-failed", "vms-cut-off", "ring-link-down"}),
    Circumstance.FAILED_STORAGE: Effects(
        {"heartbeat-disk-lost", "heartbeat-missing", "arbiter-not-ready", "failover-blocked", "vms-suspended"}
    ),
}
"""The causes, the deepest first. A problem is named by its code, or by `code/kind` if only that `Fault.kind` is meant."""
AMBIGUOUS = {"failover-blocked", "vms-unprotected", "vms-suspended", "vms-in-doubt", *WITHOUT_COPY}
"""These have many causes, so an incident explains them only if they follow from another problem."""
LAST_RESORTS = {"cannot-go-on-alone", "needs-operator"}
"""Their texts may end with a command that overrules the cluster, and its condition. They come last among the consequences."""
NEVER_SHORTENED = LAST_RESORTS | {"reset-coming", "node-isolated", "arbiter-refused", "ledger-closed", "mirror-unusable"}
"""Their details are a warning, or tell what a last resort would lose."""


class Found(NamedTuple):
    """A fault with the code of its rule."""

    code: str
    fault: Fault

    @property
    def names(self) -> set[str]:
        return {self.code, f"{self.code}/{self.fault.kind}"}


def codes_explained_by(*circumstances: Circumstance) -> set[str]:
    """Return the codes of the problems that can follow from these circumstances."""
    return {code for each in circumstances for code in CAUSES[each].anywhere}


def find_root_causes(found: list[Found]) -> dict[int, int]:
    """Return the position of each consequence with that of its deepest cause."""
    roots: dict[int, int] = {}
    for name, effects in CAUSES.items():
        for at, cause in enumerate(found):
            if name not in cause.names:
                continue
            root = roots.setdefault(at, at)
            for other, each in enumerate(found):
                if other not in roots and _explains(effects, cause.fault, each):
                    roots[other] = root
    return {at: root for at, root in roots.items() if at != root}


def _explains(effects: Effects, cause: Fault, other: Found) -> bool:
    if other.names & effects.on_node and cause.node in (other.fault.node, *other.fault.hosts):
        return True
    if other.names & effects.on_subject and cause.subject == other.fault.subject:
        return True
    return bool(other.names & effects.anywhere)


def stands_out(consequence: Problem, cause: Problem) -> bool:
    """Return whether a person must read a consequence whole, although they know its cause."""
    return consequence["code"] in NEVER_SHORTENED or LEVELS.index(consequence["level"]) < LEVELS.index(cause["level"])


class Folded(NamedTuple):
    """A problem that follows from no other, with its consequences."""

    cause: Problem
    consequences: list[Problem]

    @property
    def level(self) -> str:
        """The most urgent level of them all."""
        return min((each["level"] for each in (self.cause, *self.consequences)), key=LEVELS.index)

    def concerns_node(self, node: int) -> bool:
        return any(each["node"] == node for each in (self.cause, *self.consequences))

    def brief_text(self, consequence: Problem) -> str:
        """Return what the views say about a consequence. That is mostly its headline, because the cause has the remedy."""
        if consequence["code"] in LAST_RESORTS:
            return consequence["text"]
        if stands_out(consequence, self.cause):
            return f"{consequence['text']}; {consequence['remedy']}"
        return consequence["text"].partition(": ")[0]

    def distinct_consequences(self) -> list[Problem]:
        """Return the consequences that the views show. Of those that would read the same, the first stands for all."""
        firsts = dict[tuple[str, str], Problem]()
        for each in self.consequences:
            firsts.setdefault((each["code"], self.brief_text(each)), each)
        return list(firsts.values())

    def text_lines(self) -> Iterator[str]:
        """Yield the cause, its remedy and the consequences, for `status` and the notifications."""
        yield f"{self.cause['text']} [{self.cause['code']}]"
        yield self.cause["remedy"]
        if self.consequences:
            yield "consequences:"
        yield from (f"- {self.brief_text(each)} [{each['code']}]" for each in self.distinct_consequences())


def group_by_cause(problems: list[Problem]) -> list[Folded]:
    """Return all problems of a diagnosis, each once. The most urgent are first, and among those the deepest causes."""
    groups = {at: Folded(each, []) for at, each in enumerate(problems) if each.get("cause") is None}
    for each in sorted(problems, key=lambda it: (it["code"] in LAST_RESORTS, it["code"] not in NEVER_SHORTENED)):
        if (cause := each.get("cause")) is not None:  # after a downgrade, the daemon runs a `status` that lacks this key
            groups[cause].consequences.append(each)
    depths = {name.partition("/")[0]: at for at, name in enumerate(CAUSES)}
    return sorted(groups.values(), key=lambda it: (LEVELS.index(it.level), depths.get(it.cause["code"], len(CAUSES))))
