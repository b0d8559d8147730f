"""corosync.conf on real nodes: pushed, refused, stored late, rolled back, edited by hand."""

import base64
import re
import signal
from pathlib import Path

import pytest

from corolistener.client.session import Client
from corolistener.errors import RequestRefused
from lab.cluster import NETWORK, SEED, Cluster, Node, assert_stays, daemon_argv, wait_for
from lab.conftest import MakeCluster
from lab.stories import (
    CALM,
    CONF,
    FENCING,
    FULL,
    QUICK,
    assert_refused,
    await_settled,
    conf_bytes,
    everything,
    in_force,
    noted,
    obstacles,
    put,
    runtime_versions,
    service_changes,
    status,
)

KEPT = "/etc/corosync/corosync.conf.{}"
NEW_KEY = "/etc/corosync/new.key"
ENTRY = "\tnode {{\n\t\tring0_addr: {}\n\t\tnodeid: {}\n\t\tprio: {}\n\t\treplication: on\n\t}}\n"


def up(make_cluster: MakeCluster, **options: object) -> Cluster:
    """Return VMmanager's sample, settled with n4 as master."""
    cluster = make_cluster(daemons=True, **{"settings": FENCING, **CALM, **SEED, **options})
    await_settled(cluster, cluster.node(4))
    return cluster


def shell(node: Node, script: str) -> str:
    return node.run(["sh", "-ec", script]).stdout


def commented(node: Node, comment: str) -> str:
    """Return the node's file with one more comment line at the top."""
    return f"# {comment}\n{node.corosync_conf}"


def risky(node: Node, comment: str) -> str:
    """Return the node's file with a comment and another setting of the ring, so that the change is on trial."""
    return commented(node, comment).replace("totem {", "totem {\n\tmax_messages: 16", 1)


def stamped(text: bytes, version: int) -> bytes:
    """Return the same file with another config_version and no other change."""
    return re.sub(rb"(config_version: )\d+", rb"\g<1>%d" % version, text)


def untouched(cluster: Cluster, before: bytes) -> None:
    """Assert that nothing has changed, neither the files nor the version in force."""
    version = int(re.findall(rb"config_version: (\d+)", before)[0])
    assert in_force(cluster, version) == before


# -- push


def test_push(make_cluster: MakeCluster) -> None:
    """A slave can push. Every node stores and reloads the file, and only its version differs from what was pushed."""
    cluster = up(make_cluster)
    node = cluster.node(8)
    before = conf_bytes(node)
    odd = (
        b"# gr\xc3\xb6\xc3\x9fer \t \r\n"
        + before.replace(b" \t\tttl: 1\n", b" \t\tttl:1   \r\n", 1)
        + b"\n\n# the end, without a newline"
    )
    done = node.cli("config", "push", put(node, odd))
    told = done.stdout.splitlines()
    assert (told[0], told[-1]) == ("version 2 is offered to the members", "version 2 is in force, stored by 3 of 3 members")
    assert sorted(line.split()[3] for line in told[1:-1]) == ["2", "4", "8"]
    assert [line.partition("(")[2] for line in told[1:-1]] == ["1 of 3)", "2 of 3)", "3 of 3)"]
    assert in_force(cluster, 2) == stamped(odd, 2)
    for each in cluster.nodes:
        assert each.path(KEPT.format(1)).read_bytes() == before
        assert noted(each, "config-committed", version=2)
    assert service_changes(cluster) == [("start", 4)]


def push_what_may_not_follow(cluster: Cluster) -> None:
    """The refusal has place and reason, and the file is offered to no node."""
    n8 = cluster.node(8)
    good = n8.corosync_conf
    unbalanced = good.replace("nodelist {", "nodelist ", 1)
    line = good[: good.index("nodelist {")].count("\n") + 1
    assert assert_refused(n8, "config", "push", put(n8, unbalanced)).startswith(f"corolistener: /tmp/new.conf:{line}: ")
    without_n2 = good.replace(ENTRY.format(cluster.node(2).address, 2, 99), "")
    assert "node 2 is running" in assert_refused(n8, "config", "push", put(n8, without_n2))
    assert not list(n8.path("/etc/corosync").glob("corosync.conf.*"))
    assert not any(noted(each, "config-offered") for each in cluster.nodes)


def push_without_root(node: Node) -> None:
    """Requests that change anything need root and the admin socket."""
    text = commented(node, "not like this")
    requests = {
        "config-push": {"text": base64.b64encode(text.encode()).decode()},
        "config-revert": {"version": 1},
        "node-remove": {"id": 2},
    }
    with Client(str(node.path("/run/corolistener/client"))) as session:
        for verb, args in requests.items():
            with pytest.raises(RequestRefused) as caught:
                session.request(verb, args)
            assert caught.value.code == "not-permitted"
        assert session.status()["master"] == 4
    assert "/run/corolistener/admin: permission denied" in assert_refused(
        node, "config", "push", put(node, text), user="nobody"
    )
    for group, exit_status in (("nogroup", 0), ("games", 1)):  # only `[control] group` may read
        reader = ["setpriv", "--reuid=nobody", f"--regid={group}", "--clear-groups"]
        assert node.run([*reader, *daemon_argv("status")], check=False).returncode == exit_status


def push_a_new_address(cluster: Cluster) -> None:
    """Only a running corosync refuses to change a link's address. All nodes withdraw the file."""
    n2, _, n8 = cluster.nodes
    n8.ip(f"addr add {NETWORK}.99/24 dev vmbr0")  # so that corosync would start with the file
    moved = n2.corosync_conf.replace(n8.address, f"{NETWORK}.99")
    assert "corosync did not reload" in assert_refused(n2, "config", "push", put(n2, moved))
    for each in cluster.nodes:
        wait_for(lambda each=each: noted(each, "config-withdrawn", version=2), f"{each.name} has withdrawn the file")


def push_a_key_that_n8_lacks(cluster: Cluster) -> str:
    """n8's corosync would not start again. No check of the text finds that. Return the text."""
    _, n4, n8 = cluster.nodes
    for node in cluster.others(n8):
        shell(node, f"head -c 256 /dev/urandom >{NEW_KEY}")
    lines = ("totem {", f"keyfile: {NEW_KEY}", "crypto_cipher: aes256", "crypto_hash: sha256")
    text = n4.corosync_conf.replace("totem {", "\n\t".join(lines), 1)
    assert f"Could not open {NEW_KEY}" in assert_refused(n4, "config", "push", put(n4, text))
    assert not n8.exits("corosync")
    return text


def test_refused_pushes_change_nothing(make_cluster: MakeCluster) -> None:
    cluster = up(make_cluster, settings={**FENCING, "control": {"group": "nogroup"}})
    n2, _, n8 = cluster.nodes
    before = conf_bytes(n8)
    push_what_may_not_follow(cluster)
    push_without_root(n8)
    push_a_new_address(cluster)
    untouched(cluster, before)

    n2.cli("config", "push", put(n2, commented(n2, "good")))
    before = in_force(cluster, 3)  # a withdrawn number is not used again
    with_key = push_a_key_that_n8_lacks(cluster)
    untouched(cluster, before)
    assert service_changes(cluster) == [("start", 4)]
    n8.corosync_conf = with_key
    wait_for(lambda: f"Could not open {NEW_KEY}" in n8.cli("check", check=False).stdout, "`check` asks corosync too")


# -- disks


def test_a_member_that_cannot_store(make_cluster: MakeCluster) -> None:
    """The other members store the file. This one is reported, cannot be master, and catches up by itself once it can store."""
    cluster = up(make_cluster)
    n2, n4, n8 = cluster.nodes
    why = "No space left on device"

    def has(who: Node, **fields: object) -> bool:
        return any(why in line for line in noted(who, "config-not-stored", **fields))

    shell(n8, FULL)
    pushed = commented(n8, "not for everybody at once")
    done = n8.cli("config", "push", put(n8, pushed))
    assert re.search(rf"^node 8 cannot store it: .*{why}$", done.stdout, re.MULTILINE)
    assert done.stdout.splitlines()[-1] == "version 2 is in force, stored by 2 of 3 members"
    for each in (n2, n4):
        assert conf_bytes(each) == stamped(pushed.encode(), 2)
        wait_for(lambda each=each: has(each, node=8), f"{each.name} is told why")  # type: ignore[misc]
        wait_for(lambda each=each: obstacles(each, n8) == ["config-differs"], f"{each.name} knows it")  # type: ignore[misc]
    wait_for(lambda: has(n8), "n8 has logged why")
    assert everything(n4)
    assert "its corosync.conf differs from the cluster's" in n2.cli("status", "--verbose").stdout

    shell(n8, "rm /etc/corosync/fill")
    wait_for(lambda: not any(obstacles(each, n8) for each in cluster.nodes), "n8 catches up by itself", limit=120)
    assert shell(n8, f"cat {CONF}").encode() == stamped(pushed.encode(), 2)
    stored = wait_for(lambda: noted(n8, "config-stored", version=2), "n8 has logged it")
    assert len(stored) == 1
    wait_for(lambda: runtime_versions(n4) == {2: 2, 4: 2, 8: 2}, "and its corosync runs it")
    assert service_changes(cluster) == [("start", 4)]


# -- kept versions


def test_a_change_that_needs_a_restart_of_corosync_is_shown_and_reverted(make_cluster: MakeCluster) -> None:
    """The change is in force for the daemons, but not for corosync: the command says so, and then `check`."""
    cluster = up(make_cluster)
    n2, _, n8 = cluster.nodes
    first = n2.corosync_conf
    line = r"corolistener config show | sed 's/totem {/&\n\tnetmtu: 1400/' | corolistener config push - 2>&1"
    assert "totem.netmtu" in shell(n2, f"PATH={Path(daemon_argv()[0]).parent}:$PATH; {line}")
    assert "totem.netmtu" in n2.cli("check", check=False).stdout
    n2.stop_daemon()  # as `systemctl restart corosync` does: the node leaves gracefully
    n2.stop_corosync()
    n2.start_corosync(wait=True)
    n2.start_daemon()
    cluster.wait_quorate()
    in_force(cluster, 2)
    assert "totem.netmtu" not in n2.cli("check", check=False).stdout

    assert n8.cli("config", "show", "1").stdout == first
    assert "+\tnetmtu: 1400" in n8.cli("config", "diff").stdout.splitlines()
    log = [line.split() for line in n8.cli("config", "log").stdout.splitlines()]
    assert [(line[0], line[4]) for line in log] == [("1", KEPT.format(1)), ("2", CONF)]
    n2.cli("config", "revert", "1")
    assert in_force(cluster, 3) == stamped(first.encode(), 3)


# -- rollback


def test_an_edit_in_place_is_rolled_back_and_the_next_daemon_knows_it(make_cluster: MakeCluster) -> None:
    """The master's own file is edited and pushed. The rollback must return to the file before the edit."""
    cluster = up(make_cluster, **QUICK)
    n2, n4, n8 = cluster.nodes
    before = conf_bytes(n4)
    n4.corosync_conf = risky(n4, "in place")
    assert "the change is rolled back" in n4.cli("config", "push", CONF).stdout
    in_force(cluster, 2)
    n8.power_off()
    assert in_force(cluster, 3, [n2, n4]) == stamped(before, 3)
    assert not noted(n4, "config-edit-replaced")
    wait_for(n2.path(KEPT.format("2.undone")).exists, "the rollback is on the disk")
    why = "undone, back to version 1: node 8 was lost"
    n2.stop_daemon()
    assert why in n2.cli("config", "log").stdout
    n2.start_daemon()
    wait_for(lambda: why in n2.cli("status", check=False).stdout, "the next process reports it")


def test_a_change_that_costs_quorum_by_itself(make_cluster: MakeCluster) -> None:
    """The file expects more votes than exist, so its reload costs quorum. It is reverted, and the cluster works again.

    Each node reverts for itself, so quorum comes and goes with every reload, not on all nodes at once. A node that began to act
    in between must first be readmitted by the others. So another node may be master, with its priority.
    """
    cluster = up(make_cluster, **QUICK)
    n4, n8 = cluster.node(4), cluster.node(8)
    before = conf_bytes(n4)
    pushed = n8.corosync_conf.replace("expected_votes: 3", "expected_votes: 7")
    done = n8.run(daemon_argv("config", "push", put(n8, pushed)), check=False)
    assert done.returncode == 0 or "quorum was lost" in done.stderr
    wait_for(lambda: all(noted(each, "config-rollback", version=2, to=1) for each in cluster.nodes), "each takes it back")
    wait_for(lambda: all(b"expected_votes: 3" in conf_bytes(each) for each in cluster.nodes), "and has it no more")

    def is_final(node: Node) -> bool:
        seen = status(node)
        repaired = seen.get("phase") == "settled" and seen["config"]["version"] >= 3
        return repaired and all(each["eligible"] for each in seen["nodes"]) and everything(node)

    master = wait_for(lambda: next(filter(is_final, cluster.nodes), None), "a master has settled, and all nodes are eligible")
    await_settled(cluster, master)  # type: ignore[arg-type]
    version = n4.config_version()
    assert version >= 3
    healed = in_force(cluster, version)
    assert unranked(healed) == unranked(stamped(before, version))
    assert sorted(PRIO.findall(healed)) == sorted(PRIO.findall(before))
    if master is n4:
        assert healed == stamped(before, version)
    service_changes(cluster)


PRIO = re.compile(rb"prio: (\d+)")


def unranked(text: bytes) -> bytes:
    """Return the file without the priorities, because they may have been swapped."""
    return PRIO.sub(b"", text)


# -- by hand


def test_hand_edited_files(make_cluster: MakeCluster) -> None:
    """An edit is reported, with SIGHUP or without. Only `config push` spreads it, and no signal. Nothing is interrupted."""
    cluster = up(make_cluster)
    n2, n4, n8 = cluster.nodes
    before = conf_bytes(n2)
    master = commented(n4, "on the master")
    slave = commented(n8, "on a slave").replace("config_version: 1", "config_version: 7")
    n4.corosync_conf = master
    n8.corosync_conf = slave
    n4.send("daemon", signal.SIGHUP)
    for node in (n4, n8):
        wait_for(lambda node=node: noted(node, "config-differs", agreed=1), f"{node.name} reports its edit")
    log = n4.path("/var/log/corolistener.log")
    log.rename(log.with_suffix(".1"))
    n4.send("daemon", signal.SIGUSR1)  # as logrotate does
    wait_for(log.exists, "the log is opened anew")
    assert_stays(
        lambda: (conf_bytes(n2), n4.corosync_conf, n8.corosync_conf) == (before, master, slave), "nothing is spread", 2
    )

    n4.cli("config", "push", CONF)
    assert conf_bytes(n2) == conf_bytes(n4) == stamped(master.encode(), 2)
    assert n8.corosync_conf == slave, "nobody overwrites a newer file"
    n8.cli("config", "push", CONF)
    assert in_force(cluster, 7) == slave.encode()

    n2.corosync_conf = commented(n2, "silently")
    n8.cli("node", "edit", "2", "--name", "two")
    in_force(cluster, 8)
    wait_for(lambda: noted(n2, "config-edit-replaced", kept=KEPT.format("7.edited")), "n2 keeps a copy of its edit")
    await_settled(cluster, n4)
    assert service_changes(cluster) == [("start", 4)]
