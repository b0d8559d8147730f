"""A node at rest is quiet."""

import re
import time
from pathlib import Path

from lab.clients.test_notifications import NOTIFY, listen
from lab.node import daemon_argv
from lab.stories import CALM, noted
from lab.vm_stories import lines_of_check, vms
from lab.waiting import wait_for


def counter(node, name):
    return int(node.run(["corosync-cmapctl", "-m", "stats", "-g", f"stats.srp.{name}"]).stdout.split()[-1])


def rounds_for_each_message(node):
    tokens = counter(node, "orf_token_rx")
    messages = counter(node, "mcast_tx")
    wait_for(lambda: counter(node, "mcast_tx") >= messages + 8, "the node has sent heartbeats", every=0.5)
    return (counter(node, "orf_token_rx") - tokens) / (counter(node, "mcast_tx") - messages)


def test_the_command_from_check_lets_the_token_rest(make_cluster, monkeypatch):
    monkeypatch.setattr("lab.texts.idle_rotations", None)
    cluster = make_cluster(nodes=2, **CALM)
    cluster.start_daemons()
    n1, n2 = cluster.nodes
    wait_for(lambda: all(noted(node, "master") for node in cluster.nodes), "there is a master")
    (line,) = wait_for(lambda: [each for each in lines_of_check(n1) if "seqno_unchanged_const" in each], "check names the line")
    assert line.startswith("note")
    assert "seqno" not in n1.corosync_conf
    before = rounds_for_each_message(n2)
    command = re.findall("`(.*)`", line)[0].replace("corolistener", " ".join(daemon_argv()))
    n1.run(["sh", "-c", command])
    assert "seqno_unchanged_const: 3" in n2.corosync_conf
    assert rounds_for_each_message(n2) < before / 2
    assert not [each for each in lines_of_check(n1) if "seqno_unchanged_const" in each]


def further_arenas(pid):
    """glibc aligns the memory of each arena but the first to 64 MiB."""
    mappings = [line.split() for line in Path(f"/proc/{pid}/maps").read_text().splitlines()]
    anonymous = [words[0] for words in mappings if words[1] == "rw-p" and len(words) == 5]
    reserved = {words[0].partition("-")[0] for words in mappings if words[1] == "---p"}
    bounds = [each.split("-") for each in anonymous]
    return [start for start, end in bounds if int(start, 16) % 2**26 == 0 and end in reserved]


def test_no_process_looks_at_the_problems_and_all_threads_share_their_free_memory(machine_can):
    def programs():
        return [" ".join(each.argv) for each in node.processes()]

    with vms(notify={**NOTIFY, "delay_s": 600}, cluster={"self_check_s": 0}, before=listen) as made:
        node = made.node(3)
        made.start("web", node)
        for _ in range(150):  # several looks at the problems, which are a second apart
            assert not [each for each in programs() if "__main__.py" in each and not each.endswith(" run")]
            time.sleep(0.02)
        assert not further_arenas(node.pid("daemon"))
