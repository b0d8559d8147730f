"""Whether a problem has left the diagnosis only because things got worse, or cannot be seen now. Such a problem is not over."""

from corolistener.answers.diagnosis import Diagnosed
from corolistener.diagnosis import vms

FORECASTS = {"failover-blocked", "no-room-for-failover", "reserve-too-small"}
OF_MEMBERS = FORECASTS | {
    "arbiter-not-ready",
    "link-missing",
    "mirror-apart",
    "replication-broken",
    "ring-link-down",
    "settings-differ",
    "storage-full",
    "uplink-down",
    "versions-differ",
    "vms-cut-off",
    "vms-unprotected",
}
"""The problems that can vanish with a member that they do not name. A missing card shows only beside another host's bridge."""
NOT_RUNNING = {"vms-down", "vms-held-up", "vms-starting", "vms-suspended", "vms-in-doubt"}
OF_VMS = NOT_RUNNING | FORECASTS | {"vms-unprotected", "vms-troubled", "vms-misplaced", "vms-cut-off", "device-failed"}
"""The problems that can vanish when a VM stops running."""
NO_SERVICE = {"duty-failed", "duty-waits", "no-master"}
NO_TAKEOVER = {"cannot-go-on-alone", "needs-operator", "ledger-closed"}
NO_COPY = {"mirror-disk-failed", "mirror-missing", "mirror-kept", "mirror-host-removed", "mirror-unusable"}
WORSE = {
    **dict.fromkeys(NO_SERVICE | {"duty-doubtful", "replication-broken"}, NO_SERVICE),
    **dict.fromkeys(NO_TAKEOVER | {"waits-to-go-on"}, NO_TAKEOVER),
    "arbiter-not-ready": {"arbiter-refused"},
    "disarmed": {"panic"},
    "mirror-apart": NO_COPY | {"mirror-kept-apart"},
    "mirror-behind": NO_COPY | {"mirror-kept-apart"},
    "mirror-kept-apart": NO_COPY,
    "no-room-for-failover": NO_COPY | {"mirror-behind", "mirror-kept-apart"},
    "panic": {"disarmed"},
    "ring-link-down": {"link-missing"},
    "storage-full": {"storage-failed"},
    "vms-unprotected": {"node-takes-no-vms", "storage-failed"},
}
"""For a problem, those that can take its place."""
WORSE_ON_NODE = {
    "device-failed": {"storage-failed"},
    "heartbeat-missing": {"heartbeat-disk-lost"},
    "mirror-disk-failed": {"mirror-missing"},
    "node-isolated": {"reset-coming"},
    "storage-slow": {"storage-failed", "heartbeat-disk-lost", "heartbeat-missing"},
    "uplink-down": {"vms-cut-off"},
}


def is_replaced(code: str, node: int, status: Diagnosed) -> bool:
    """Return whether a worse problem stands for this one."""
    anywhere = {each["code"] for each in status["problems"]}
    on_node = {each["code"] for each in status["problems"] if each["node"] == node}
    return bool(anywhere.intersection(WORSE.get(code, ())) or on_node.intersection(WORSE_ON_NODE.get(code, ())))


def may_be_down(names: frozenset[str] | None, status: Diagnosed) -> bool:
    """Return whether one of these VMs should run, and is not known to. None stands for any VM."""
    if "vms" not in status or status["vms"]["states"].get("held"):
        return True
    for code in NOT_RUNNING.intersection(each["code"] for each in status["problems"]):
        down = vms.names_with_problem(status, code)
        if names is None or down is None or names & down:
            return True
    return False
