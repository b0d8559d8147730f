"""Checks of the heartbeat disk: whether this node can use it, and whether its slots match the nodelist."""

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING

from corolistener.cli.checks import ring
from corolistener.cli.checks.findings import ERROR, OK, WARNING, Finding, Found
from corolistener.cli.checks.time_limits import remote_timeout_s
from corolistener.client import ClientError, connect_to_read
from corolistener.errors import ConfigError, EffectError
from corolistener.host.corosync_conf import Versions
from corolistener.settings.schema import Settings
from corolistener.text import health_text

if TYPE_CHECKING:
    from corolistener.answers.status import Status
    from corolistener.effects.disk.layout import Table

TOPIC = "disk"
BALLOT_BEATS = 3
"""The winner of a split reads the claims, writes its ballot, and writes its mark."""
KERNEL_NAME = re.compile(r"/dev/((s|v|xv)d[a-z]+[0-9]*|nvme[0-9np]+|dm-[0-9]+|mapper/mpath[a-z]+(-part[0-9]+|[0-9]*))")


def check_slots(found: Found) -> Iterator[Finding]:
    """Read the disk, and compare its slots with the nodelist."""
    path = found.settings.disk.device
    if path is None or found.facts is None:
        return
    from corolistener.effects.disk import survey

    if why := unstable_name_warning(path):
        yield Finding(WARNING, TOPIC, why)
    try:
        with survey.open_for_reading(path, found.settings.paths.run, found.settings.disk.stale_ms / 1000) as device:
            layout, table, slots = survey.read_slots(device)
        if why := why_foreign(found.settings, table):
            raise EffectError(path, why)
    except EffectError as error:
        yield Finding(ERROR, TOPIC, error.why, path)
        return
    listed = [node.nodeid for node in found.facts.nodes]
    follows = "the master mends this when it reaches the disk"
    mend = follows if len(listed) <= layout.slots else "`corolistener disk format DEVICE --slots N --force` makes a larger disk"
    wrong = [
        Finding(ERROR, TOPIC, f"{found.node_name(node)} has no slot: {mend}", path)
        for node in listed
        if node not in table.nodes
    ]
    for slot in slots:
        if slot.node not in listed:
            text = f"slot {slot.number} belongs to node {slot.node}, which is not in the nodelist: {follows}"
            wrong.append(Finding(WARNING, TOPIC, text, path))
        elif slot.cell is None and slot.damaged:
            wrong.append(
                Finding(WARNING, TOPIC, f"the record of {found.node_name(slot.node)} is unreadable until it writes again", path)
            )
    yield from wrong or [Finding(OK, TOPIC, f"{path}: every node has a slot, {layout.slots - len(slots)} slots are free")]


def arbiter_findings(status: "Status") -> Iterator[Finding]:
    """Report an arbiter that works."""
    if "arbiter" in status and status["arbiter"]["state"] in ("ready", "won"):
        yield Finding(OK, TOPIC, f"tie-breaker: {health_text.describe_arbiter(status['arbiter'])}")


def check_ballot_time(found: Found, status: "Status") -> Iterator[Finding]:
    """Yield whether the arbiter would decide a split before the lease ends."""
    me = next((each for each in status["nodes"] if each["id"] == status["node"]["id"]), None)
    if me is None or "disk_beat_ms" not in me:
        return
    token_ms, consensus_ms, _ = ring.corosync_timers(found)
    lease_ms = status["lease"]["duration_ms"] or found.settings.least_lease_ms(token_ms, consensus_ms)
    left_ms = lease_ms - token_ms - consensus_ms
    needed_ms = BALLOT_BEATS * me["disk_beat_ms"]
    text = (
        f"a beat takes {me['disk_beat_ms']} ms, and a ballot {needed_ms} ms; after a split, {left_ms} ms of the lease are left"
    )
    if needed_ms > left_ms and "arbiter" in status:
        mend = "use a faster disk, or raise [fencing] lease_ms"
        yield Finding(
            WARNING, TOPIC, f"{text}, so the winner would suspend its VMs and stop the service until it has won: {mend}"
        )
    else:
        yield Finding(OK, TOPIC, text)


def unstable_name_warning(path: str) -> str:
    """Return a warning if the kernel may give this name to another device; else ''."""
    why = f"the name {path} can differ between nodes and boots: use a path in /dev/disk/by-id"
    return why if KERNEL_NAME.fullmatch(path) else ""


def why_foreign(settings: Settings, table: "Table") -> str:
    """Return why the disk is another cluster's; '' if it is not, or if this machine cannot tell."""
    from corolistener.effects.disk import slots

    try:
        cluster, _ = Versions(settings.cluster.corosync_conf).load()
    except ConfigError:
        return ""
    try:
        with connect_to_read(settings.paths.run, remote_timeout_s()) as daemon:
            owner = daemon.status()["ledger"].get("owner") or ""
    except ClientError:
        owner = ""
    return slots.why_disk_is_foreign(table, cluster, owner)
