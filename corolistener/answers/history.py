"""Events and incidents."""

from corolistener.answers.typed import Annotated, NotRequired, TypedDict


class Event(TypedDict):
    """A stored log entry."""

    time: Annotated[str, "Date and time in UTC, as in ISO 8601."]
    node: Annotated[int, "Id of the node that has written the log entry."]
    severity: Annotated[str, "DEBUG (with --details), INFO, WARNING, ERROR or CRITICAL."]
    code: Annotated[str, "Code of the log entry, see corolistener-log(7)."]
    fields: Annotated[dict[str, str], "The fields of the log entry, by name."]
    ring: Annotated[str | None, "Id of corosync's ring at that time. Null if there was none, or if it does not matter."]
    boot: Annotated[str, "The node's boot id at that time."]
    boot_ms: Annotated[int, "Time since the node booted, in milliseconds. Unlike the date, it never decreases."]


class Failure(TypedDict):
    """One failure in an incident."""

    kind: Annotated[str, "What failed: nodes, power (no daemon was left), duty, handover, uplink, ring-link, storage or crash."]
    nodes: Annotated[list[int], "Ids of the nodes concerned. A handover has the former and the next master."]
    what: Annotated[str, "The duty (address, database or service), the device, the link's number or the VM; or empty."]
    why: Annotated[str, "The reason that the node reported, or an empty string."]


class Incident(TypedDict):
    """A failure, and all further failures before the cluster had recovered."""

    id: Annotated[str, "Id of the incident. It is the cluster's last `epoch` before a loss, or the `epoch` and numbers."]
    began: Annotated[str, "Time of the last sign of life before the failure, in UTC (ISO 8601)."]
    ms: Annotated[int | None, "Duration of the incident in milliseconds. Null if no end is recorded."]
    superseded: Annotated[bool, "True if no end is recorded, but a later incident shows that this one is not ongoing."]
    lost: Annotated[list[int], "Ids of the lost nodes."]
    quorum_kept: Annotated[bool, "Whether at least one responding node kept its lease during the incident."]
    failures: Annotated[list[Failure], "The distinct failures, oldest first."]
    left_behind: Annotated[list[str], "The first 20 unprotected VMs that went down with their hosts."]


class LastWords(TypedDict):
    """What a node recorded before it was reset."""

    node: int
    fields: dict[str, str]


class TimelineEntry(TypedDict):
    """A log entry of an incident."""

    ms: int
    ring: str | None
    severity: str
    code: str
    node: int
    fields: dict[str, str]


class Milestone(TypedDict):
    """A main event of an incident."""

    ms: Annotated[int, "Time in ms after the last sign of life. All times below use this origin."]
    text: Annotated[str, "Human-readable description of the event."]


class Outage(TypedDict):
    """The downtime of a VM."""

    vm: Annotated[str, "Name of the VM."]
    was: Annotated[int, "Id of the VM's node before the incident."]
    node: Annotated[int | None, "Id of the VM's node after the incident."]
    down_ms: Annotated[int, "When the VM stopped."]
    up_ms: Annotated[int | None, "When the VM was running again, or no longer needed to run."]
    exact: Annotated[bool, "Whether the stop and the restart were both logged. If not, the downtime is an upper bound."]
    state: Annotated[str, "State of the VM after the incident: running, suspended, off, forgotten or lost."]
    why: Annotated[str, "Why no node could take the VM, or an empty string."]


class Downtime(TypedDict):
    """A period in which the manager did not serve."""

    was: Annotated[int, "Id of the master before the period."]
    node: Annotated[int | None, "Id of the master after the period."]
    down_ms: Annotated[int, "When the failure was noticed, or the last sign of life of a lost master."]
    up_ms: Annotated[int | None, "When the cloud IP, the database and the service worked again."]
    exact: Annotated[bool, "False if the period begins with a last sign of life, and so is an upper bound."]


class Report(Incident):
    """An incident in detail."""

    summary: Annotated[list[Milestone], "The main events of the incident."]
    vms: Annotated[list[Outage], "The VMs that did not run for some time."]
    unprotected: Annotated[
        list[Outage], "The unprotected VMs that went down with their hosts. `why` is why they were not protected."
    ]
    manager: Annotated[list[Downtime], "The periods in which the manager did not serve."]
    lost_transactions: Annotated[
        int | None, "Commits that the new primary never received. Null without a database, or until all are counted."
    ]
    last_words: Annotated[list[LastWords], "The last-words log entries. Each item has the key node and the entry's fields."]
    timeline: Annotated[
        list[TimelineEntry],
        "Log entries in causal order. Each has ms, plus node, ring, severity, code and fields as in `events`.",
    ]
    missing: Annotated[list[str], "Descriptions of the information that is missing from the report."]


class Incidents(TypedDict):
    """The recorded incidents."""

    incidents: Annotated[list[Incident], "The incidents, oldest first."]
    missing: Annotated[list[str], "Messages that name the nodes whose events are missing or incomplete."]


class Events(TypedDict):
    """The answer to `events`."""

    events: Annotated[list[Event], "The newest events, oldest first."]
    missing: Annotated[list[str], "Messages that name the nodes whose events are missing or incomplete."]


class Revision(TypedDict):
    """The answer to `revision`."""

    revision: Annotated[int, "Compare it with the previous answer of the same session."]
    changed: NotRequired[Annotated[list[str], "The VMs that have changed after `since`. Missing if any VM may have changed."]]


class Decision(TypedDict):
    """The answer to `decision`."""

    lines: Annotated[list[str], "The decision as human-readable text. Empty if no store can be read."]
