"""Describes events in sentences, for the web page and `top`. `corolistener events` prints them as the log does."""

from string import Formatter

from corolistener.answers.history import Event
from corolistener.logs.catalogue import CATALOGUE
from corolistener.text import incident_text, render

SENTENCES = {
    "admitted": "{node} is admitted again",
    "absent": "the daemon of {node} does not respond",
    "eligible": "{node} can become master again",
    "farewell": "{node} is leaving the cluster",
    "fence-agent-failed": "a fence agent could not switch {node} off",
    "fence-refused": "the fence agent of {node} has not proven that it is off",
    "fenced": "{node} was switched off",
    "fencing": "a fence agent is asked to switch {node} off",
    "ineligible": "{node} cannot become master",
    "left": "{node} has left",
    "master": "{node} is master",
    "mirror-alone": "only {node}'s copy of {mirror} counts",
    "mirror-frozen": "writes to {mirror} are frozen",
    "mirror-thawed": "{mirror} is no longer frozen",
    "mirror-whole": "both copies of {mirror} count",
    "node-awaited": "{node} gets time to appear",
    "node-in-sync": "{node} has the whole ledger again",
    "node-maintenance": "{node} is in maintenance",
    "node-readmitted": "{node} accepts VMs again",
    "powered-on": "{node} was switched on again",
    "proof-missing": "there is no proof yet that {node} runs nothing",
    "proven": "{node} runs nothing: {proof}",
    "quorum-gained": "there is a quorum",
    "quorum-lost": "the quorum is lost",
    "service-waits": "the service waits, because it may still run on {former}",
    "started": "the daemon has started",
    "view": "the members are {members}",
    "vm-asked-to-shut-down": "{vm} was asked to shut down",
    "vm-crashed": "{vm} has crashed",
    "vm-failed": "{vm} could not {operation}",
    "vm-moved": "{vm} has moved to {node}",
    "vm-moves": "{vm} is moving from {node} to {to}",
    "vm-not-moved": "{vm} stays on {node}",
    "vm-not-shut-down": "{vm} has not shut down",
    "vm-owed": "no node can take {vm}",
    "vm-placed": "{vm} is placed on {node}",
    "vm-power-cut": "the power of {vm} was cut",
    "vm-resumed": "{vm} runs",
    "vm-started": "{vm} has started",
    "vm-stopped": "{vm} has stopped",
    "vm-suspended": "{vm} is suspended",
}
"""The sentences of frequent events. Any other event is described by the catalogue of the log."""
ROUTINE = frozenset(
    (
        *("phase", "ring", "role", "settings", "watchdog", "ledger-open", "lease-gained", "lock-taken", "lock-released"),
        *("config-offered", "config-stored", "database-taken", "poison-sent", "poison-answered", "hook-ran", "notify-ran"),
        "mirror-step",
    )
)
"""These events are steps within a change. They would push the others off the screen."""
UNSAID = frozenset(("ring", "generation", "sha", "pid"))


def is_noteworthy(event: Event) -> bool:
    """Return whether an event belongs into a short list."""
    return event["code"] not in ROUTINE or event["severity"] != "INFO"


def describe_event(event: Event, names: dict[int, str]) -> str:
    """Return what has happened, with the names of the nodes."""
    code = event["code"]
    fields = {key: value for key, value in incident_text.named_fields(event, names).items() if value}
    why = f": {fields.pop('why')}" if "why" in fields else ""
    if "proof" in fields:
        fields["proof"] = render.describe(render.PROOF, fields["proof"])
    if code in SENTENCES and all(key in fields for _, key, _, _ in Formatter().parse(SENTENCES[code]) if key):
        return SENTENCES[code].format_map(fields) + why
    meaning = CATALOGUE[code].meaning.partition(". ")[0].removesuffix(".") if code in CATALOGUE else code
    meaning = meaning.removesuffix(", for the reason shown").removesuffix(", for the reasons shown")
    details = ", ".join(f"{key.replace('_', ' ')} {value}" for key, value in fields.items() if key not in UNSAID)
    return meaning[:1].lower() + meaning[1:] + (f" ({details})" if details else "") + why
