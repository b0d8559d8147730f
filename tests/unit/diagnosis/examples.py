"""The answers of a healthy cluster, and for each rule a change that gives it its problem."""

import copy
import functools
import json

from corolistener.answers.members import Info
from corolistener.answers.mirrors import MirroredDisk
from corolistener.core.status.vms import Selection
from corolistener.diagnosis import self_checks
from corolistener.diagnosis.problems import vm_counts
from corolistener.sim.runs.script import Teller
from corolistener.text import unprotected_text
from corolistener.wire.control.older import fill_missing_keys

NAMES = {1: "alpha", 2: "beta", 3: "gamma"}
DUTY = {"duty": "service", "state": "failed", "why": "it has died", "failures": 1}
BLOCKED = {"node": 2, "bridge": "vmbr1", "command": "iptables -I FORWARD -i vmbr1 -o vmbr1 -j ACCEPT"}
AFFECTED = {"node": 3, "why": "it is broken", "count": 1, "vms": ["web"]}
ARBITER = {"why": "the disk hangs", "holders": [], "without": []}
PANIC = {"reason": "a drill", "evidence": "", "at": "2026-01-01T00:00:00Z"}
DEBT = {
    "node": 3,
    "vms": 1,
    "proof": None,
    "agent_waits_ms": 1000,
    "grace_ms": 1000,
    "proof_ms": 2000,
    "limit_ms": 2000,
    "agent_said": "no route",
}
FINDING = {"node": 3, "subject": "web", "text": "/srv/vms/web.qcow2: it cannot be opened"}
LEFT_BEHIND = {
    "name": "shop",
    "uuid": "u",
    "node": 2,
    "state": "off",
    "current": True,
    "down": "host",
    "why": "",
    "memory_mib": 1,
}
UNMANAGED = {"node": 3, "count": 1, "vms": [{"name": "shop", "why": "its disk is local"}], "unknown": ""}
HELD = {"nodes.2.member": False, "nodes.2.held": True}
AWAY = {"nodes.2.member": False, "nodes.2.status": "left"}


@functools.cache
def _healthy():
    teller = Teller()
    teller.play(["nodes 3", "vms boots=never agents", "boot", "settle", "vm create web on n3", "settle", "advance 10s"])
    daemon = teller.w.daemons[1]
    core = daemon.pump.core
    tolerance = {"any": 1, "tolerate": 1, "load_percent": 10, "pinned": [], "covered": 1, "short": [], "blocked": []}
    answers = core.status(daemon.now()) | {
        "vms": vm_counts(core.list_vms(Selection(most=0))),
        "failover": core.failover_survey(),
    }
    answers |= {"info": fill_missing_keys(Info, {}), "tolerance": tolerance}
    for node in (*answers["nodes"], *answers["vms"]["nodes"], answers["node"]):
        node["name"] = NAMES[node["id"]]
    return json.loads(json.dumps([answers, core.list_vms(Selection())["vms"][0]]))


def vms(kind, **keys):
    return {"vms.notable": lambda vm: [{"kind": kind, "count": 1, "vms": [vm | keys]}]}


def mirror(first, second, **keys):
    """Return a mirror on beta and gamma, whose copies differ in these keys from current ones."""
    well = {"state": "current", "disk": "up-to-date", "reported": True, "connected": True}
    copies = [well | {"node": node, "address": f"10.0.0.{node}"} | each for node, each in ((2, first), (3, second))]
    made = {"name": "web", "stage": "ready", "size": 1 << 30, "port": 7400, "owner": 2, "copies": copies}
    return {"mirrors": [fill_missing_keys(MirroredDisk, made | keys)]}


EXAMPLES = {
    "daemon-broken": {"mode": "broken"},
    "node-held": HELD,
    "node-too-old": {"nodes.2.member": False, "nodes.2.refused_protocol": 8},
    "on-hold": HELD | {"hold": "holds", "lease.valid": False},
    "hold-unconfirmed": {"hold": "unconfirmed"},
    "panic": {"panic": PANIC},
    "disarmed": {"panic": PANIC | {"disarmed_by": "root"}},
    "node-cut-off": AWAY | {"quorate": False, "nodes.1.member": False, "nodes.1.status": "left", "nodes.0.disk_error": "EIO"},
    "no-quorum": {"quorate": False},
    "cannot-go-on-alone": {"alone": "the quorum device does not vote"},
    "needs-operator": {"verdict": {"state": "needs-operator", "why": "no-daemon", "text": "too few daemons", "nodes": [2]}},
    "waits-to-go-on": {
        "alone": "no proof yet that n2 runs nothing",
        "verdict": {"state": "waits", "why": "proof", "text": "no proof yet", "nodes": [2], "wait_ms": 95_000, "limited": True},
    },
    "corosync-foreign": {"foreign": "it runs as another node"},
    "link-missing": {"missing_links": [{"node": 1, "other": 2, "heard_by": 3}]},
    "corosync-stopped": {"corosync_stopped": True},
    "arbiter-refused": {"arbiter": ARBITER | {"state": "refused"}},
    "no-master": {"master": None},
    "ledger-closed": {"ledger.waits": "too few copies are intact"},
    "xapi-fencing": {"xapi": "fencing"},
    "xapi-no-disk": {"xapi_diskless": True},
    "xapi-not-restarted": {"xapi_not_restarted": "/usr/bin/systemctl: Permission denied"},
    "xapi-unchecked": {"xapi_unchecked": "/opt/check: Too many open files"},
    "xapi-disarmed": {"xapi": "disarmed"},
    "no-lease": {"lease.valid": False},
    "arming-incomplete": {"nodes.2.disarmed": "missing"},
    "arbiter-not-ready": {"arbiter": ARBITER | {"state": "not-ready"}},
    "duty-waits": {"waits_for": [3]},
    "ledger-opening": {"ledger.open": False},
    "ledger-doubted": {"ledger.doubt": "it was restored"},
    "daemon-changing": {"mode": "leaving"},
    "reset-coming": {"reset_ms": 8000, "isolation": {"state": "resetting", "why": "web was placed anew"}},
    "node-isolated": {"isolation": {"state": "isolated", "why": ""}},
    "state-disk-failed": {"health.state_disks": [{"node": 3, "why": "it is full"}]},
    "storage-failed": {"health.storages": [AFFECTED | {"storage": "/srv/vms", "reached_by": [1]}]},
    "device-failed": {
        "health.devices": [{"node": 3, "vm": "web", "device": "disk vda of web", "why": "EIO", "restarts": True}]
    },
    "vms-cut-off": {"health.uplinks": [AFFECTED | {"device": "vmbr1"}]},
    "heartbeat-disk-lost": {"nodes.0.disk_error": "no such file"},
    "duty-failed": {"health.duties": [DUTY]},
    "duty-doubtful": {"health.duties": [DUTY | {"state": "ok", "why": None}]},
    "watching-paused": {"health.paused_by": "root"},
    "replication-broken": {
        "database": {"system": "1", "primary": 1, "synchronous": 0, "replicas": [], "warnings": ["commits hang"]},
    },
    "storage-full": {"health.full": ["/srv/vms"]},
    "storage-slow": {"health.slow": [{"node": 3, "storage": "/srv/vms"}]},
    "uplink-down": {"health.uplinks": [AFFECTED | {"device": "vmbr1", "count": 0, "vms": []}]},
    "firewall-blocks-bridge": {"health.firewalls": [BLOCKED | {"certain": True}]},
    "firewall-may-block-bridge": {"health.firewalls": [BLOCKED | {"certain": False}]},
    "ring-link-down": {"health.links": [{"node": 1, "other": 3, "link": 1}]},
    "heartbeat-missing": {"nodes.2.disk": "still"},
    "proof-missing": AWAY | {"owed": [DEBT | {"witness": "web answers", "witness_ms": 3000}]},
    "cannot-be-master": {"nodes.2.why": ["cannot-serve"], "nodes.2.unable": "it has no device"},
    "node-absent": AWAY | {"proven": [{"node": 3, "proof": "agent"}]},
    "node-disallowed": {"nodes.2.why": ["disallowed"]},
    "node-takes-no-vms": {"vms.nodes.2.why": "hypervisor-silent"},
    "node-without-vote": {"info.voteless": [3]},
    "maintenance": {"vms.nodes.2.maintenance": {"drained": True, "by": "root", "leaving": False}},
    **{code: {"health.findings": [FINDING | {"code": code}]} for code in self_checks.KINDS},
    "drill-failed": {"drills": [{"node": 3, "means": "watchdog", "passed": False, "at": "", "text": "it is late"}]},
    "hook-silent": {"hook": "silent"},
    "settings-unusable": {"unusable": "line 3: no such table"},
    "settings-differ": {"differences": [{"node": 3, "setting": "vms.tolerate", "here": "1", "there": "2"}]},
    "versions-differ": {"held_back_by": [3]},
    "config-differs": {"nodes.2.why": ["config-differs"]},
    "config-rolled-back": {"rolled_back": {"version": 4, "to": 3, "lost": [3], "ms_ago": 1000, "done": True}},
    "cloud-ip-appeared": {"address.appeared": [{"device": "eth1", "times": 2, "ms_ago": 1000}]},
    "undecodable-messages": {"bad_messages": 3},
    "mirror-frozen": mirror({"frozen": True}, {}),
    "mirror-unusable": mirror({"state": "unconfirmed"}, {"state": "unconfirmed"}),
    "mirror-disk-failed": mirror({}, {"state": "failed"}),
    "mirror-unreadable": mirror({"unreadable": [{"first": 24000, "count": 8}]}, {"state": "missing"}, sole=2),
    "mirror-disk-slow": mirror({}, {"write_ms": 3000}),
    "mirror-group-unfit": {"mirror_groups": [{"node": 3, "name": "vg0", "free": 0, "sector": 512, "why": ""}]},
    "mirror-differs-widely": mirror({}, {}, scrub={"differing": 64 << 20, "differs": True}),
    "mirror-differs": mirror({}, {}, scrub={"differing": 4096, "differs": True}),
    "mirror-kept-apart": mirror(
        {"device": "eth1", "mtu": 9000}, {"state": "behind", "apart": "breaking", "pause_s": 60}, sole=2
    ),
    "mirror-apart": mirror({"connected": False}, {"connected": False}),
    "mirror-behind": mirror({}, {"state": "behind", "percent": 43, "left_s": 240}, sole=2),
    "mirror-missing": mirror({}, {"state": "missing"}),
    "mirror-kept": mirror({}, {"state": "kept"}),
    "mirror-host-removed": mirror({}, {"state": "removed"}),
    "mirror-step-failed": mirror({}, {"step": "extend", "why": "vg0 is full"}),
    "mirror-unfinished": mirror({}, {}, stage="filling", source="/root/web.qcow2"),
    "vms-down": vms("frozen", frozen="runs twice"),
    "vms-held-up": vms("starting", advice="it waits for a lock"),
    "vms-suspended": vms("suspended", pause="io-error"),
    "vms-in-doubt": vms("in-doubt"),
    "vms-troubled": vms("troubled", others=[{"node": 2, "uuid": "1234"}]),
    "vms-left": vms("left", state="none", on=False, left=True),
    "vms-unprotected": vms("bound", bound="bridge vmbr1"),
    "vms-misplaced": {"vms.misplaced": 2},
    "failover-blocked": {"failover.losses": [{"lose": [3], "gaps": [{"why": "no-proof", "nodes": [3]}]}]},
    "no-room-for-failover": {"tolerance.short": [{"node": 3, "vms": 1}]},
    "reserve-too-small": {"tolerance.any": 0},
    "vms-starting": vms("starting"),
    "vms-unmanaged": {"vms.unprotected": 1, "vms.unprotected_by_node": [UNMANAGED]},
    "vms-left-behind": {"vms.others": unprotected_text.NONE | {"vms": [LEFT_BEHIND]}},
    "vms-pinned": {"tolerance.pinned": ["web"]},
}


def answers(*codes):
    """Return the answers of the healthy cluster, or of the cluster with these problems."""
    found, vm = copy.deepcopy(_healthy())
    for path, value in (change for code in codes for change in EXAMPLES[code].items()):
        *outer, last = (int(each) if each.isdigit() else each for each in path.split("."))
        functools.reduce(lambda part, key: part[key], outer, found)[last] = value(vm) if callable(value) else value
    return found
