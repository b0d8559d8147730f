"""Rules about settings, corosync.conf and versions."""

from collections.abc import Iterator

from corolistener.answers.diagnosis import Answers
from corolistener.diagnosis.rule import WARNING, Fault, Names, rule
from corolistener.text import render


@rule(
    "hook-silent",
    WARNING,
    meaning="libvirt does not call the hook.",
    remedy="`corolistener hooks install`, then restart libvirtd.",
    local=True,
)
def _hook_silent(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["hook"] == "silent":
        text = "libvirt does not call the hook: users can start VMs on the wrong node"
        yield Fault(
            text, "see `corolistener hooks status`, and restart libvirtd if the hook is installed", answers["node"]["id"]
        )


@rule(
    "settings-unusable",
    WARNING,
    meaning="The daemon runs with the last good settings.",
    remedy="Correct the line that `check` names, then `systemctl reload corolistener`.",
    local=True,
)
def _settings_unusable(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["unusable"]:
        text = f"the daemon runs with the last good settings: {answers['unusable']}"
        yield Fault(text, "correct the file, then run `systemctl reload corolistener`", answers["node"]["id"])


@rule(
    "settings-differ",
    WARNING,
    meaning="A setting that must match differs between members.",
    remedy="Use `corolistener settings set KEY=VALUE`.",
)
def _settings_differ(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["differences"]:
        if each["setting"] != "version":
            text = f"{each['setting']} is {each['there']} on {names(each['node'])}, and {each['here']} here"
            yield Fault(text, "make it equal with `corolistener settings set KEY=VALUE`", subject=each["setting"])


@rule(
    "versions-differ",
    WARNING,
    meaning="Members run different releases.",
    remedy="Complete the [upgrade](docs/reference/compatibility.md).",
)
def _versions_differ(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["differences"]:
        if each["setting"] == "version":
            text = f"{names(each['node'])} runs corolistener {each['there']}, this node {each['here']}"
            yield Fault(text, "complete the upgrade", subject=names(each["node"]))
    if old := names.join(answers["held_back_by"]):
        yield Fault(f"the cluster uses protocol level {answers['level']}: that is the highest of {old}", f"upgrade {old}")


@rule("config-differs", WARNING, meaning="A member has another corosync.conf.", remedy="Run `corolistener config pull` there.")
def _config_differs(answers: Answers, names: Names) -> Iterator[Fault]:
    for node in answers["nodes"]:
        if "config-differs" in node["why"] or "not-in-nodelist" in node["why"]:
            text = f"{names(node['id'])} has another corosync.conf than the cluster: it cannot be master"
            yield Fault(text, "if that lasts, run `corolistener config pull` there", node["id"])


@rule(
    "config-rolled-back",
    WARNING,
    meaning="A change of corosync.conf was undone in the last day.",
    remedy="Correct the change before you repeat it.",
)
def _config_rolled_back(answers: Answers, names: Names) -> Iterator[Fault]:
    if told := answers["rolled_back"]:
        how = render.describe_rollback(told, {node: names(node) for node in told["lost"]})
        text = f"corosync.conf was rolled back: version {told['version']} is {how}"
        yield Fault(text, "correct the change before you repeat it; this is shown for a day")


@rule(
    "cloud-ip-appeared",
    WARNING,
    meaning="Another program has added the cloud IP here.",
    remedy="Remove it from the network settings.",
    local=True,
)
def _cloud_ip_appeared(answers: Answers, names: Names) -> Iterator[Fault]:
    for each in answers["address"]["appeared"] if answers["address"] else ():
        text = f"the cloud IP has appeared on this node: {render.describe_stray_cloud_ip(each)}"
        yield Fault(text, "remove it from the network settings", answers["node"]["id"], each["device"])


@rule(
    "undecodable-messages",
    WARNING,
    meaning="This daemon could not read messages of the ring.",
    remedy="Look for a foreign program in the group. A restart resets the count.",
    local=True,
)
def _undecodable_messages(answers: Answers, names: Names) -> Iterator[Fault]:
    if answers["bad_messages"]:
        text = f"messages of other nodes are undecodable: {answers['bad_messages']} since this daemon started"
        yield Fault(text, "look for another program or release in the group, then restart the daemon", answers["node"]["id"])
