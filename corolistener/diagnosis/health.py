"""Rules about the duties of the master, the database, storage and networks."""

from collections.abc import Iterator

from corolistener.answers.diagnosis import Answers
from corolistener.answers.status import BlockedBridge, Duty
from corolistener.core.model import mirrors
from corolistener.core.model.health import SLOW_DISK
from corolistener.core.protocol import commands
from corolistener.diagnosis.rule import ERROR, WARNING, Fault, Names, rule
from corolistener.text import health_text, render, vm_text


def _has_duty_failed(duty: Duty, answers: Answers) -> bool:
    """Return whether a duty has failed. During a pause, an operator may have stopped the service or the database."""
    return duty["state"] == "failed" and (duty["duty"] == "address" or not answers["health"]["paused_by"])


def _duty_fault(duty: Duty, answers: Answers, names: Names, remedy: str) -> Fault:
    subject = health_text.duty_name(duty)
    return Fault(f"the {subject} {health_text.describe_duty(duty, answers, names.by_id)}", remedy, answers["master"], subject)


@rule(
    "state-disk-failed",
    ERROR,
    meaning="A member cannot write to its state directory.",
    remedy="See [state disks](docs/guide/troubleshooting.md#a-state-disk-is-full-or-read-only).",
)
def _state_disk_failed(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["state_disks"]:
        text = f"{names(each['node'])} cannot write to its state directory: {each['why']}"
        yield Fault(text, "free up space there, or repair the file system", each["node"])


@rule(
    "storage-failed",
    ERROR,
    meaning="A shared storage has failed on a member.",
    remedy="See [storage](docs/guide/troubleshooting.md#a-storage-has-failed).",
)
def _storage_failed(answers: Answers, names: Names) -> Iterator[Fault]:
    """If no member reaches a storage, the node with the most VMs on it stands for all."""
    failures = answers["health"]["storages"]
    for each in failures:
        text = health_text.describe_failed_storage(each, names.by_id)
        if each["storage"] == mirrors.DIRECTORY and answers.get("mirrors"):
            yield Fault(text, "repair the disks of that node's [vms] mirror_group", each["node"], each["storage"], "mirrors")
        elif each["reached_by"]:
            yield Fault(text, f"{health_text.RECONNECTS} repair that node's path to it", each["node"], each["storage"])
        else:
            most = max(other["count"] for other in failures if other["storage"] == each["storage"])
            kind = "everywhere" if each["count"] == most else ""
            yield Fault(text, "repair the server, and the VMs continue", each["node"], each["storage"], kind)


@rule(
    "device-failed",
    ERROR,
    meaning="A disk or port of one VM has failed.",
    remedy="See [storage](docs/guide/troubleshooting.md#a-storage-has-failed).",
)
def _device_failed(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["devices"]:
        if each["device"].startswith(f"{mirrors.DIRECTORY}/") and answers.get("mirrors"):
            continue  # a stale copy, which the rules about mirrors report once for all VMs
        remedy = f"`{commands.vm_command('show', each['vm'])}` says what the cluster does"
        yield Fault(health_text.describe_failed_device(each, names.by_id), remedy, each["node"], each["vm"])


@rule(
    "vms-cut-off",
    ERROR,
    meaning="A bridge that VMs use has lost its uplink, or lacks its card.",
    remedy="See [links](docs/guide/troubleshooting.md#a-link-or-the-heartbeat-disk-is-down).",
)
def _vms_cut_off(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["uplinks"]:
        if each["count"]:
            text = (
                f"{health_text.describe_lost_uplink(each, names.by_id)}; cut off: "
                f"{vm_text.format_count(each['count'])} ({health_text.list_affected_vms(each)})"
            )
            move = f"`corolistener drain {names.as_argument(each['node'])}` or `corolistener vm migrate NAME` moves them"
            yield Fault(text, f"repair the uplink; if that takes long, {move}", each["node"], each["device"])


def _firewall_fault(blocked: BlockedBridge, text: str) -> Fault:
    return Fault(text, f"run `{blocked['command']}` there, and make that rule permanent", blocked["node"], blocked["bridge"])


@rule(
    "firewall-blocks-bridge",
    ERROR,
    meaning="A member's firewall drops the packets of a bridge, so the member gets no VM on that bridge.",
    remedy="See [firewalls](docs/guide/install.md#firewalls-and-bridges).",
)
def _firewall_blocks_bridge(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["firewalls"]:
        if each["certain"]:
            text = (
                f"the firewall of {names(each['node'])} drops the packets of {each['bridge']}: no VM on that bridge goes there"
            )
            yield _firewall_fault(each, text)


@rule(
    "heartbeat-disk-lost",
    ERROR,
    meaning="This node cannot use the heartbeat disk.",
    remedy="See [links](docs/guide/troubleshooting.md#a-link-or-the-heartbeat-disk-is-down).",
    local=True,
)
def _heartbeat_disk_lost(answers: Answers, names: Names) -> Iterator[Fault]:
    for node in answers["nodes"]:
        if "disk_error" in node:
            text = f"{names(node['id'])} cannot use the heartbeat disk: {node['disk_error']}"
            yield Fault(
                text, f"{health_text.RECONNECTS} repair its path to the disk, and see `corolistener disk status`", node["id"]
            )


@rule(
    "duty-failed",
    ERROR,
    meaning="The cloud IP, the database or the service does not work.",
    remedy="See [no master](docs/guide/troubleshooting.md#there-is-no-master-or-the-service-does-not-run).",
)
def _duty_failed(answers: Answers, names: Names) -> Iterator[Fault]:
    for duty in answers["health"]["duties"]:
        if _has_duty_failed(duty, answers):
            yield _duty_fault(duty, answers, names, "remove the cause, then run `corolistener service clear`")


@rule(
    "duty-waits",
    ERROR,
    meaning="A former master may still run the service.",
    remedy="See [no master](docs/guide/troubleshooting.md#there-is-no-master-or-the-service-does-not-run).",
)
def _duty_waits(answers: Answers, names: Names) -> Iterator[Fault]:
    """Only the master knows for which nodes it waits."""
    waiting = [health_text.duty_name(each) for each in answers["health"]["duties"] if each["state"] == "waiting"]
    former = names.join(answers["waits_for"])
    for topic in waiting or (["service"] if former else []):
        text = f"the {topic} waits: it may still run on {former or 'the former master'}"
        yield Fault(text, "if that lasts, see `corolistener why master`", subject=topic)


@rule(
    "duty-doubtful",
    WARNING,
    meaning="A duty of the master is not watched, or has failed lately.",
    remedy="See [watching](docs/reference/service.md#watching).",
)
def _duty_doubtful(answers: Answers, names: Names) -> Iterator[Fault]:
    for duty in answers["health"]["duties"]:
        well = duty["state"] in ("ok", "starting") and not (duty["failures"] or duty["why"])
        if not well and duty["state"] != "waiting" and not _has_duty_failed(duty, answers):
            yield _duty_fault(duty, answers, names, "see `corolistener why master`")


@rule("watching-paused", WARNING, meaning="Service and database are not repaired.", remedy="`corolistener service resume`")
def _watching_paused(answers: Answers, names: Names) -> Iterator[Fault]:
    if by := answers["health"]["paused_by"]:
        yield Fault(f"the watching is paused by {by}: nothing is repaired", "`corolistener service resume` ends the pause")


@rule(
    "replication-broken",
    WARNING,
    meaning="A standby does not stream, or commits hang.",
    remedy="See `corolistener database status`, and [the database](docs/reference/service.md#set-up-the-database).",
)
def _replication_broken(answers: Answers, names: Names) -> Iterator[Fault]:
    for warning in answers["database"]["warnings"] if answers["database"] else ():
        yield Fault(warning, "see `corolistener database status`", subject="replication")


@rule(
    "storage-full",
    WARNING,
    meaning="A share has less than 5 % and less than 100 GiB free.",
    remedy="Make room. Paused guests go on by themselves.",
)
def _storage_full(answers: Answers, names: Names) -> Iterator[Fault]:
    for storage in answers["health"]["full"]:
        yield Fault(f"{storage} is nearly full: without room, guests are paused", "make room on it", subject=storage)


@rule("storage-slow", WARNING, meaning="A storage answers slowly.", remedy="Look for the load, such as a backup.")
def _storage_slow(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["slow"]:
        text = f"{each['storage']} on {names(each['node'])} is slow: no VM is moved for that"
        kind = "heartbeat" if each["storage"] == SLOW_DISK else ""
        yield Fault(text, "look for the load, such as a backup", each["node"], each["storage"], kind)


@rule(
    "uplink-down",
    WARNING,
    meaning="A bridge has lost its uplink or lacks its card, and no VM uses it there.",
    remedy="See [links](docs/guide/troubleshooting.md#a-link-or-the-heartbeat-disk-is-down).",
)
def _uplink_down(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["uplinks"]:
        if not each["count"]:
            text = f"{health_text.describe_lost_uplink(each, names.by_id)}; no VM uses it there"
            yield Fault(text, "repair the uplink", each["node"], each["device"])


@rule(
    "firewall-may-block-bridge",
    WARNING,
    meaning="A member's firewall drops at least some packets of a bridge. The member still gets VMs.",
    remedy="See [firewalls](docs/guide/install.md#firewalls-and-bridges).",
)
def _firewall_may_block_bridge(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["firewalls"]:
        if not each["certain"]:
            text = f"the firewall of {names(each['node'])} may drop packets of the VMs on {each['bridge']}"
            yield _firewall_fault(each, text)


@rule(
    "ring-link-down",
    WARNING,
    meaning="One of several links between two nodes is down.",
    remedy="See [links](docs/guide/troubleshooting.md#a-link-or-the-heartbeat-disk-is-down).",
)
def _ring_link_down(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["health"]["links"]:
        pair = names.join((each["node"], each["other"]))
        yield Fault(
            f"link {each['link']} between {pair} is down: another link still works", "repair that network", subject=pair
        )


@rule(
    "heartbeat-missing",
    WARNING,
    meaning="A member's heartbeat on the disk does not move.",
    remedy="See [links](docs/guide/troubleshooting.md#a-link-or-the-heartbeat-disk-is-down).",
)
def _heartbeat_missing(answers: Answers, names: Names) -> Iterator[Fault]:
    for node in answers["nodes"]:
        if node["member"] and "disk_error" not in node and node.get("disk") in ("still", "no-path", "unreadable"):
            text = f"{names(node['id'])} has no heartbeat on the disk: {render.describe(render.ON_DISK, node['disk'])}"
            yield Fault(text, "run `corolistener disk status` on that node", node["id"])
