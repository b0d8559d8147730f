"""Checks that the lab's tests share: which node is master, what each node holds, and whether the whole cluster is correct."""

import re
from collections.abc import Iterable, Sequence
from typing import Any

from corolistener.client import ClientError, connect_to_read
from corolistener.diagnosis.problems import fetch_diagnosis
from corolistener.errors import RequestRefused
from corolistener.wire.control.frames import RUN_DIRECTORY
from lab.cluster import Cluster, Node, daemon_argv
from lab.machine import LIMIT_S
from lab.texts import CLOUD_IP
from lab.waiting import wait_for

CALM = {"token": 4000, "coefficient": 0, "knet_ping_timeout": 4000}
"""For tests in which no node is lost: the token timeout is longer than a shared machine may stall."""
QUICK = {"token": 1500, "coefficient": 0}
"""For tests that lose a node: they wait 2.2 tokens to notice it, then a lease (token + consensus + 2 * 200 + 500 ms)."""
FENCING = {"fencing": {"heartbeat_ms": 200, "grace_ms": 1000, "restart_ms": 3000}}
PATIENT = {"restart_ms": 60_000, "watchdog_timeout_ms": 90_000}
"""Fencing times for tests that restart a daemon: the next process is in time even on a loaded machine."""
LOCKS = {".lock.vmmgr.service", ".lock.vmmgr.relocated"}


def status(node: Node) -> dict[str, Any]:
    """Return `corolistener status --json` of a node; {} if its daemon does not answer.

    The command's code runs in this process: tests poll the status, and a process for each answer would keep a processor busy.
    """
    try:
        with connect_to_read(str(node.path(RUN_DIRECTORY))) as daemon:
            return fetch_diagnosis(daemon.request)
    except (ClientError, RequestRefused):
        return {}


def holds(node: Node, ip: str = CLOUD_IP) -> tuple[bool, bool, bool]:
    """Return (address, any lock file, service) as observed from outside, not as the daemon reports it."""
    return (node.on and node.holds(ip), bool(node.lock_files()), node.service_running())


def holds_nothing(node: Node) -> bool:
    return not any(holds(node))


def everything(node: Node, ip: str = CLOUD_IP) -> bool:
    return node.on and node.holds(ip) and node.lock_files() == LOCKS and node.service_running()


def master_is(cluster: Cluster, node: Node, among: Iterable[Node] | None = None, limit: float = LIMIT_S) -> None:
    """Wait until `node` holds everything, the others that are on hold nothing, and all of `among` report it as master."""
    asked = list(among if among is not None else [each for each in cluster.nodes if each.on])

    def so() -> bool:
        return (
            everything(node)
            and all(holds_nothing(each) for each in asked if each is not node)
            and all(status(each).get("master") == node.nodeid for each in asked)
        )

    wait_for(so, f"{node.name} is master, with everything, and alone in it", limit, every=0.1)


def await_settled(cluster: Cluster, node: Node, among: Sequence[Node] | None = None, limit: float = LIMIT_S) -> None:
    """Wait for `master_is`, and until no work is left: the configuration is the same everywhere, and every node is eligible."""
    asked = list(among if among is not None else [each for each in cluster.nodes if each.on])
    master_is(cluster, node, asked, limit)

    def so() -> bool:
        seen = status(node)
        members = [each for each in seen.get("nodes", ()) if each["id"] in {n.nodeid for n in asked}]
        return (
            seen.get("phase") == "settled"
            and all(each["eligible"] for each in members)
            and len({each.corosync_conf for each in asked}) == 1
        )

    wait_for(so, f"{node.name} has settled: same file everywhere, everybody eligible", limit, every=0.1)


def masters_in_log(node: Node) -> list[int]:
    """Return the ids of the nodes that were master according to this node's log, in order, without repetitions."""
    found: list[int] = []
    for line in node.log_lines():
        words = line.split()
        if len(words) > 2 and words[2] == "master":
            master = int(words[3].removeprefix("node="))
            if not found or found[-1] != master:
                found.append(master)
    return found


def noted(node: Node, code: str, /, **fields: object) -> list[str]:
    """Return the log lines with this code and these fields."""
    wanted = [f"{name}={value}" for name, value in fields.items()]
    return [line for line in node.log_lines() if f" {code} " in f"{line} " and all(f" {w} " in f"{line} " for w in wanted)]


def roles(node: Node) -> list[str]:
    """Return the roles of this node according to its log, oldest first."""
    return [line.split("role=")[1].split()[0] for line in noted(node, "role")]


# -- configuration and the command line

CONF = "/etc/corosync/corosync.conf"
FULL = f"""
cp -a /etc/corosync /tmp/kept
mount -t tmpfs -o size=16k tmpfs /etc/corosync
cp -a /tmp/kept/. /etc/corosync/
cat /dev/zero >/etc/corosync/fill || test -s {CONF}
"""
READ_ONLY = "mount --bind /etc/corosync /etc/corosync; mount -o remount,ro,bind /etc/corosync"
"""Shell scripts for a node. FULL makes /etc/corosync a small disk that the file `fill` fills. READ_ONLY makes it read-only."""
WRITABLE = "umount --lazy /etc/corosync"
"""Shell script that undoes READ_ONLY. It must be lazy: the daemon often has a file open there, and then umount refuses."""


def conf_bytes(node: Node) -> bytes:
    """Return the bytes of the node's corosync.conf."""
    return node.path(CONF).read_bytes()


def put(node: Node, data: bytes | str, path: str = "/tmp/new.conf") -> str:
    """Write a file on the node and return its path there."""
    node.path(path).write_bytes(data.encode() if isinstance(data, str) else data)
    return path


def assert_refused(node: Node, *words: str, status: int = 1, user: str = "", timeout: float = LIMIT_S) -> str:
    """Run `corolistener WORDS`, which must fail with this exit status and one line on stderr. Return the line.

    `user`: run it as this user, not as root.
    """
    who = ["setpriv", f"--reuid={user}", "--regid=nogroup", "--clear-groups"] if user else []
    done = node.run([*who, *daemon_argv(*words)], check=False, timeout=timeout)
    said = f"exit {done.returncode}, out {done.stdout!r}, err {done.stderr!r}"
    assert done.returncode == status, f"{node.name}: corolistener {' '.join(words)}: {said}"
    assert done.stderr.startswith("corolistener: "), said
    assert done.stderr.count("\n") == 1, said
    return done.stderr.rstrip("\n")


def runtime_versions(node: Node) -> dict[int, int]:
    """Return the config_version that corosync on each member runs with, according to corosync on this node."""
    text = node.run(["corosync-cmapctl", "runtime.members."]).stdout
    facts = re.findall(r"^runtime\.members\.(\d+)\.(status|config_version) \(\w+\) = (\w+)$", text, re.MULTILINE)
    joined = {nodeid for nodeid, key, value in facts if (key, value) == ("status", "joined")}
    return {int(nodeid): int(value) for nodeid, key, value in facts if key == "config_version" and nodeid in joined}


def in_force(cluster: Cluster, version: int, among: Sequence[Node] | None = None, limit: float = LIMIT_S) -> bytes:
    """Wait until all nodes have the same file, every daemon reports it as the one in force, and every corosync runs it.

    Return the file's bytes.
    """
    asked = list(among if among is not None else [each for each in cluster.nodes if each.on])

    def so() -> bool:
        return (
            {each.config_version() for each in asked} == {version}
            and len({conf_bytes(each) for each in asked}) == 1
            and all(status(each).get("config", {}).get("version") == version for each in asked)
            and all(runtime_versions(each) == {other.nodeid: version for other in asked} for each in asked)
        )

    wait_for(so, f"version {version} is on every disk, in force and running", limit, every=0.2)
    return conf_bytes(asked[0])


def obstacles(observer: Node, node: Node) -> list[str]:
    """Return why `node` cannot be master according to `observer`'s daemon; [] if it can."""
    return next((list(each["why"]) for each in status(observer).get("nodes", ()) if each["id"] == node.nodeid), ["unknown"])


def service_changes(cluster: Cluster) -> list[tuple[str, int]]:
    """Return (start or stop, node id) for every change of the service on all nodes, oldest first.

    Raise AssertionError if it ever ran twice at once. A start that was interrupted has no record, only the stop after it. A
    node that loses its power records no stop, so tests that power nodes off must not use this function.
    """
    found = sorted((when, what, node.nodeid) for node in cluster.nodes for when, what in node.service_log())
    runs: list[int] = []
    for _, what, nodeid in found:
        assert runs in ([], [] if what == "start" else [nodeid]), f"the service ran twice: {found}"
        runs = [nodeid] if what == "start" else []
    return [(what, nodeid) for _, what, nodeid in found]
