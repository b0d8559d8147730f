"""What an incident has cost: the downtime of VMs and of the manager, and the database's lost transactions. Pure functions.

- The manager's downtime counts from the lost master's last message, or from the check that noticed the failure. The failure may
  be one check interval older. If a custom hook never reports that the service works, the downtime ends with the start.
- A VM's downtime counts from its suspension, or from its node's last message. It includes a hold that ends in a failover.
- Lost transactions are known only after the former primary follows the new one, because they are read from its WAL.
- After a loss of all power, times count from a sign of life that can be 10 s older, and rely on the wall clock.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from corolistener.effects.store.reader import Row
from corolistener.effects.store.record import INCIDENT_VM, MANAGER, parse_epoch
from corolistener.history.incidents import Incident, Step, event_key

DISCARDED = "database-discarded"
FOLLOWS = "database-follows"
STOPPED = ("vm-suspended", "vm-started", "vm-resumed")
"""The log codes by which a node shows that a VM did not run all the time."""


@dataclass(slots=True)
class Outage:
    """A period in which a VM did not run.

    - `down_ms`, `up_ms`: the start and the end of the outage. `up_ms` is None if no end is known.
    - `state`: the VM's last known state (running, off, suspended, forgotten or lost).
    - `exact`: True if the VM's nodes logged both times. Otherwise the duration is an upper bound.
    - `why`: the reason why no node took over the VM, or ''.
    """

    vm: str
    was: int
    down_ms: int
    exact: bool = False
    node: int | None = None
    up_ms: int | None = None
    state: str = "lost"
    why: str = ""


@dataclass(slots=True)
class Downtime:
    """A period in which the manager did not serve. `exact` is False if the period begins with a last sign of life."""

    was: int
    down_ms: int
    exact: bool
    node: int | None = None
    up_ms: int | None = None


class Transactions(NamedTuple):
    """The lost transactions that nodes have counted, and the former primaries that have not counted theirs."""

    counted: int
    uncounted: list[int]


def vm_outages(incident: Incident, steps: Sequence[Step]) -> list[Outage]:
    """Return the outage of each VM, sorted by name. An outage lasts from the VM's first loss to its last start."""
    ran_on = _vms_never_stopped(steps)
    alive = unattended_nodes(steps)
    found = (
        _collect_outages(incident, (step for step in steps if step.row["fields"].get("vm"))) if not incident.of_links else {}
    )
    stopped = (each for name, each in sorted(found.items()) if name not in ran_on)
    return [each for each in stopped if each.exact or each.node is not None or each.was not in alive]


def _collect_outages(incident: Incident, steps: Iterable[Step]) -> dict[str, Outage]:
    found = dict[str, Outage]()
    unlogged = [] if incident.quorum_kept else incident.lost
    for ms, row in steps:
        code = row["code"]
        fields = row["fields"]
        name = row["fields"]["vm"]
        outage = found.get(name)
        node = int(fields.get("node") or row["node"])
        if outage is not None:
            _update_outage(outage, ms, row, node)
        elif code == "vm-suspended" or (code == INCIDENT_VM and fields["state"] == "lost"):
            found[name] = Outage(name, node, max(0, ms), exact=code == "vm-suspended")
        elif code in ("vm-placed", "vm-resumed") and (was := int(fields.get("was", node))) in unlogged and ms > 0:
            found[name] = Outage(name, was, 0)  # the loss of the VM was not logged, because the cluster had no quorum
            _update_outage(found[name], ms, row, node)
    return found


def unattended_nodes(steps: Sequence[Step]) -> set[int]:
    """Return the nodes that have lost only their daemon: they are still in the ring, and their VMs may well run."""
    found = set[int]()
    for _, row in steps:
        if row["code"] in ("absent", "vacated", "node-held"):
            found.add(int(row["fields"]["node"]))
        elif row["code"] == "proven":
            found.discard(int(row["fields"]["node"]))
        elif row["code"] == "ring":
            found &= set(map(int, row["fields"]["nodes"].split(",")))
    return found


def _vms_never_stopped(steps: Sequence[Step]) -> set[str]:
    """Return the VMs that were found as before when their node returned in the same boot, and that no node has touched."""
    rows = [row for _, row in steps]
    present = {str(row["node"]) for row in rows}
    back = [row["fields"] for row in rows if row["code"] == INCIDENT_VM and row["fields"]["state"] in ("running", "suspended")]
    same = {each["vm"] for each in back if each.get("same_boot") == "True" and each["node"] in present}
    moved = {each["vm"] for each in back if each.get("same_boot") != "True"}
    return same - moved - {row["fields"]["vm"] for row in rows if row["code"] in STOPPED}


def _update_outage(outage: Outage, ms: int, row: Row, node: int) -> None:
    code = row["code"]
    state = row["fields"].get("state", "")
    if code == "vm-owed":
        outage.why = row["fields"]["why"]
    elif code == "vm-suspended" and outage.node is None and not outage.exact:
        # the node was isolated but alive, so the VM ran until this suspend
        outage.down_ms = ms
        outage.exact = True
    elif code == "vm-suspended" or (code, state) == (INCIDENT_VM, "lost"):
        if node == outage.node:
            outage.up_ms = None
            outage.state = "lost"
    elif code in ("vm-resumed", INCIDENT_VM) and outage.up_ms is None:
        outage.node = node
        outage.up_ms = ms
        outage.state = state or "running"
        outage.why = ""
        outage.exact = outage.exact and code == "vm-resumed"


def manager_downtimes(incident: Incident, steps: Sequence[Step]) -> list[Downtime]:
    """Return the periods in which the manager did not serve, oldest first."""
    found = list[Downtime]()
    for ms, node, serves, exact in sorted(_manager_state_changes(incident, steps)) if not incident.of_links else ():
        if found and found[-1].up_ms is None:
            if serves:
                found[-1].node = node
                found[-1].up_ms = ms
        elif not serves:
            found.append(Downtime(node, max(0, ms), exact))
    return found


def _self_recording_masters(steps: Sequence[Step]) -> set[int]:
    """Return the masters that have recorded the state of their own manager."""
    return {row["node"] for _, row in steps if row["code"] == MANAGER and row["fields"]["node"] == str(row["node"])}


def _manager_state_changes(incident: Incident, steps: Sequence[Step]) -> Iterator[tuple[int, int, bool, bool]]:
    """Yield (ms, node, serves, exact) for each change of the manager's state.

    A master's own record is preferred, because the other nodes learn of a change with its next heartbeat. Releases without such
    a record have only logged the start of the service.
    """
    exact = _self_recording_masters(steps)
    recording = exact | {each.by for each in incident.marks if each.duties is not None}
    marks = {event_key(each.row): each for each in incident.witnesses if each.duties != ()}
    for ms, row in steps:
        if row["code"] == MANAGER and ((node := int(row["fields"]["node"])) == row["node"] or node not in exact):
            yield ms, node, row["fields"]["serves"] == "True", True
        elif row["code"] == "service-started" and row["node"] not in recording:
            yield ms, row["node"], True, True
        elif (mark := marks.get(event_key(row))) is not None and mark.node is not None:
            yield ms - mark.silent_ms, mark.node, False, not mark.nodes


def lost_transactions(incident: Incident, incidents: Sequence[Incident], rows: Iterable[Row]) -> Transactions:
    """Return the transactions that were lost when the primary moved. `rows` has the events DISCARDED and FOLLOWS.

    A server counts them when it first follows the new primary, which can be long after the incident. So the count belongs to
    the last incident with a change of master that the server's node took part in.
    """
    counted = 0
    followed = set[int]()
    unknown = set[int]()
    for row in rows:
        node = row["node"]
        if not _is_later_event_of_participant(row, incident):
            continue
        followed.add(node)
        if row["code"] == DISCARDED and [
            each for each in incidents if each.formers and _is_later_event_of_participant(row, each)
        ][-1:] == [incident]:
            if (count := row["fields"]["transactions"]).isdecimal():
                counted += int(count)
            else:
                unknown.add(node)
    return Transactions(counted, sorted(unknown | (incident.formers - followed - {incident.master})))


def _is_later_event_of_participant(row: Row, incident: Incident) -> bool:
    """Return whether the event's node took part in the incident, and wrote the event after the incident began."""
    own = [each for each in incident.marks if each.by == row["node"]]
    if not own and row["node"] not in incident.lost:
        return False
    ring = int(row["ring"].rpartition(".")[2]) if row["ring"] else None
    began = parse_epoch(incident.id)[0]
    return ring > began if ring not in (None, began) else row["time"] >= (own or incident.marks)[0].began
