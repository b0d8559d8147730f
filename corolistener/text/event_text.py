"""Describes events in plain sentences, and tells each fact once although several nodes have logged it."""

from datetime import datetime, timedelta
from string import Formatter
from typing import NamedTuple

from corolistener.answers.history import Event, TimelineEntry
from corolistener.effects.store.reader import Row
from corolistener.effects.store.record import INTERNAL
from corolistener.logs.catalogue import CATALOGUE
from corolistener.text import incident_text, render, request_text, vm_text

SENTENCES = {
    "absent": "corolistener does not respond on {node}",
    "address-held": "{here} has the cloud IP",
    "admitted": "{node} is admitted again",
    "arbiter-refused": "{here} may not run the cluster alone",
    "arbiter-won": "{here} runs the cluster without {without}",
    "armed": "{by} armed the cluster again",
    "check-found": "the self-check of {here} has found a fault",
    "check-mended": "{here} no longer has the fault {problem}",
    "config-committed": "version {version} of corosync.conf is in force",
    "corosync-lost": "corosync is gone on {here}",
    "daemon-gone": "corolistener has ended on {node}, but the host is still up",
    "disarmed": "{by} disarmed the cluster, so no VM is protected: {reason}",
    "disk-back": "{here} reaches the heartbeat disk again",
    "disk-lost": "{here} cannot use the heartbeat disk",
    "eligible": "{node} can become master again",
    "farewell": "{node} is leaving the cluster",
    "fence-agent-failed": "a fence agent could not switch {node} off",
    "fence-refused": "the fence agent of {node} has not proven that it is off",
    "fenced": "{node} was switched off",
    "fencing": "a fence agent is asked to switch {node} off",
    "hypervisor-away": "libvirt does not answer on {here}",
    "ineligible": "{node} cannot become master",
    "last-words": "{here} went down at {at}",
    "lease-ended": "{here} may no longer run VMs: {reason}",
    "left": "contact with {node} is lost",
    "master": "{node} is master",
    "mirror-alone": "only {node}'s copy of {mirror} counts",
    "mirror-frozen": "writes to {mirror} are frozen on {here}",
    "mirror-thawed": "{mirror} is no longer frozen on {here}",
    "mirror-whole": "both copies of {mirror} count",
    "node-awaited": "{node} gets time to appear",
    "node-held": "corolistener does not work on {node}; its VMs run on unattended",
    "node-in-sync": "{node} has the whole ledger again",
    "node-maintenance": "{node} is in maintenance",
    "node-readmitted": "{node} accepts VMs again",
    "powered-on": "{node} was switched on again",
    "proof-missing": "there is no proof yet that {node} runs nothing",
    "proven": "{node} runs nothing: {proof}",
    "quorum-gained": "{here} has a quorum",
    "quorum-lost": "{here} has lost the quorum",
    "ring-link-down": "link {link} from {here} to {node} is down",
    "ring-link-up": "link {link} from {here} to {node} works again",
    "service-started": "the service started on {here}",
    "service-stopped": "the service stopped on {here}",
    "service-waits": "the service waits, because it may still run on {former}",
    "shared-settings": "version {version} of the settings is in force",
    "started": "corolistener started on {here}",
    "stopped": "corolistener stopped on {here}",
    "storage-back": "{here} reaches {storage} again",
    "storage-failed": "{storage} has failed on {here}",
    "storage-full": "{storage} is almost full",
    "storage-slow": "{storage} is slow on {here}",
    "unable": "{node} cannot do the work of a master",
    "uplink-back": "{device} of {here} reaches the network again",
    "uplink-lost": "{device} of {here} does not reach the network",
    "vacated": "{node} has left the cluster in good order",
    "view": "the members are {members}",
    "vm-asked-to-shut-down": "{vm} was asked to shut down on {here}",
    "vm-began booted": "{vm} started on {here}",
    "vm-began restored": "{vm} was restored from its saved memory on {here}",
    "vm-bound": "{vm} is not protected",
    "vm-crashed": "{vm} crashed on {here}",
    "vm-ended destroyed": "{vm} stopped on {here}: it was powered off",
    "vm-ended saved": "{vm} stopped on {here}: its memory was saved",
    "vm-ended shutdown": "{vm} stopped on {here}: its guest shut down",
    "vm-failed": "{vm} could not {operation} on {here}",
    "vm-forgotten": "the cluster no longer manages {vm}",
    "vm-frozen": "{vm} exists twice, and the cluster does not touch it",
    "vm-given-up": "{here} cannot keep {vm} running",
    "vm-left": "{vm} moved from {here} to a host outside the cluster",
    "vm-left-behind": "{vm} went down with {node}, and is not protected",
    "vm-medium-missing": "{vm} started with an empty drive, because {here} lacks {medium}",
    "vm-memory-discarded": "the saved memory of {vm} was discarded on {here}",
    "vm-migration-aborted": "the migration of {vm} from {here} to {to} is aborted",
    "vm-migration-slow": "the migration of {vm} from {here} to {to} makes no progress",
    "vm-moved": "{vm} moved to {node}",
    "vm-moved live": "{vm} moved from {was} to {node}",
    "vm-moved restarted": "{vm} moved from {was} to {node}, with a restart",
    "vm-moves": "{vm} is moving from {node} to {to}",
    "vm-not-moved": "{vm} could not move",
    "vm-not-ours": "{vm} on {here} is not protected",
    "vm-not-shut-down": "{vm} has not shut down, and still runs on {here}",
    "vm-owed": "{vm} is down, and no host can take it",
    "vm-paused": "{vm} was paused on {here}",
    "vm-placed": "the cluster now manages {vm}, on {node}",
    "vm-placed again": "{vm} is placed on {node}",
    "vm-placed elsewhere": "{vm} is placed on {node} instead of {was}",
    "vm-power-cut": "the power of {vm} was cut on {here}",
    "vm-resumed": "{vm} was resumed on {here}",
    "vm-rogue": "{vm} runs on {here}, but belongs on {belongs}",
    "vm-start-refused": "{vm} was not allowed to start on {here}",
    "vm-start-slow": "{vm} has been starting on {here} for a minute",
    "vm-started": "{vm} started on {here}",
    "vm-stays-down": "{vm} crashed on {node}, and stays down, because it is not protected",
    "vm-stopped": "the instance of {vm} was removed from {here}",
    "vm-suspended": "the cluster paused {vm} on {here}",
    "watchdog-reset": "the watchdog has reset {here}",
}
"""The sentences by code, or by code and variant. `here` is the node that has logged the event. The catalogue of the log
describes any other event."""
UNSAID = frozenset(("ring", "generation", "sha", "pid", "vm", "deed"))
SAME = timedelta(seconds=60)
"""The time within which the nodes log one fact."""
STANDING = ("master", "vm-left-behind", "config-committed", "shared-settings")
"""A node repeats these facts when it returns, however late."""
RUNS = "runs"
PAUSED = "paused"
DOWN = "down"
STATES = {
    **dict.fromkeys(("vm-began", "vm-started", "vm-resumed"), RUNS),
    **dict.fromkeys(("vm-suspended", "vm-paused"), PAUSED),
    **dict.fromkeys(("vm-ended", "vm-crashed"), DOWN),
}


def describe_event(event: Event | Row | TimelineEntry, names: dict[int, str]) -> str:
    """Return what has happened, with the names of the nodes."""
    code = event["code"]
    here = vm_text.node_name(names, event["node"])
    fields = {key: value for key, value in incident_text.named_fields(event, names).items() if value}
    if code == "request":
        return request_text.describe_request(fields, here)
    why = f": {fields.pop('why')}" if "why" in fields else ""
    if fields.get("proof") == "operator" and "by" in fields:
        why = f" ({fields['by']})"
    if "proof" in fields:
        fields["proof"] = render.describe(render.PROOF, fields["proof"])
    if code == "lease-ended":
        fields["reason"] = render.describe(render.REASON, fields.get("reason", ""))
    sentence = SENTENCES.get(f"{code} {_variant(code, fields)}") or SENTENCES.get(code)
    if sentence and all(key in fields or key == "here" for _, key, _, _ in Formatter().parse(sentence) if key):
        return sentence.format_map(fields | {"here": here}) + why
    meaning = CATALOGUE[code].meaning.partition(". ")[0].removesuffix(".") if code in CATALOGUE else code
    meaning = meaning.removesuffix(", for the reason shown").removesuffix(", for the reasons shown")
    details = ", ".join(f"{key.replace('_', ' ')} {value}" for key, value in fields.items() if key not in UNSAID)
    subject = f"{fields['vm']} on {here}" if "vm" in fields else here
    return f"{subject}: {meaning[:1].lower()}{meaning[1:]}" + (f" ({details})" if details else "") + why


def _variant(code: str, fields: dict[str, str]) -> str:
    if code == "vm-moved" and "was" in fields:
        return "live" if fields.get("live") == "True" else "restarted"
    if code == "vm-placed" and "was" in fields:
        return "again" if fields["was"] == fields.get("node") else "elsewhere"
    return fields.get("how", "")


class _Told(NamedTuple):
    """The last fact about a subject. `reports` has the node and the code of each entry that has told it."""

    fact: str
    time: datetime
    reports: set[tuple[int, str]]


class Facts:
    """Selects the plain history from events that come in the order of their times."""

    def __init__(self, names: dict[int, str]) -> None:
        self._names = names
        self._told: dict[tuple[str, str], _Told] = {}
        self._states: dict[str, str] = {}

    def is_news(self, row: Row) -> bool:
        """Return whether the event is neither internal nor a fact that was told. A node's repetition is a new fact."""
        code = row["code"]
        fields = row["fields"]
        if code in INTERNAL or (code == "request" and not request_text.is_by_person(fields)):
            return False
        if "vm" in fields and not self._follow_vm(code, fields):
            return False
        fact = f"{code} {fields['node']}" if code == "vm-left-behind" else describe_event(row, self._names)
        subject = ("vm", fields["vm"]) if "vm" in fields else (code, "" if code in STANDING else fact)
        report = (row["node"], code)
        told = self._told.get(subject)
        if told is not None and told.fact == fact:
            is_echo = report not in told.reports and row["time"] - told.time <= SAME
            if is_echo or code in STANDING:
                told.reports.add(report)
                return False
        self._told[subject] = _Told(fact, row["time"], {report})
        return True

    def _follow_vm(self, code: str, fields: dict[str, str]) -> bool:
        """Note the VM's state. Return False for the resume that ends a start or a migration, and for a pause of a VM that is
        down: a node suspends what it gives up, without asking whether there is an instance."""
        vm = fields["vm"]
        before = self._states.get(vm)
        if code == "vm-suspended" and before == DOWN:
            return False
        if code in STATES:
            self._states[vm] = STATES[code]
        elif code == "vm-failed" and fields.get("operation") == "start":
            self._states[vm] = DOWN
        return code != "vm-resumed" or before == PAUSED
