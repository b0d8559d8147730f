"""Notifications of real daemons. Each node has a mail server and an HTTP server on its own loopback address."""

import os
import sys
from pathlib import Path

from lab import receivers
from lab.cluster import wait_for
from lab.stories import await_settled, master_is, noted

INBOX, TOKEN = "/var/log", "hook-s3cret"
NOTIFY = {"mail": "ops@example.org", "webhook": f"http://127.0.0.1:8080/{TOKEN}/200"}
LIMIT_S = 120


def listen(cluster):
    for node in cluster.nodes:
        node.start("receivers", [sys.executable, "-P", receivers.__file__, INBOX])
    wait_for(lambda: all(node.path(f"{INBOX}/ready").exists() for node in cluster.nodes), "the receivers listen", LIMIT_S)


def got(cluster, server, text=""):
    return got_by(cluster.nodes, server, text)


def got_by(nodes, server, text):
    every = [each for node in nodes for each in receivers.received(node.path(INBOX), server)]
    return [each for each in every if text in each["subject"]]


def await_one(cluster, server, text):
    wait_for(lambda: got(cluster, server, text), f"{server} has a message about {text}", LIMIT_S)
    (found,) = got(cluster, server, text)
    return found


def senders(node):
    """Return the pid and the command line of each process that delivers a notification."""
    found = {}
    for process in node.processes():
        try:
            words = Path(f"/proc/{process.pid}/cmdline").read_bytes()
        except OSError:
            continue
        if words.endswith(b"notify\0deliver\0"):
            found[process.pid] = words + Path(f"/proc/{process.pid}/environ").read_bytes()
    return found


def test_a_dead_master_is_one_mail_and_a_hanging_webhook_delays_nothing(make_cluster) -> None:
    cluster = make_cluster(nodes=3, token=2000, settings={"notify": NOTIFY})
    n1, n2, n3 = cluster.nodes
    listen(cluster)
    for node in cluster.nodes:
        node.path(f"{INBOX}/hang").touch()
    cluster.start_daemons()
    await_settled(cluster, n1)
    n1.power_off()
    master_is(cluster, n2)
    mail, first = await_one(cluster, "mail", "over after"), await_one(cluster, "http", "over after")

    # The delivery hangs only until its timeout, so this comes before any command: those take seconds on a busy machine.
    sender, last = (n2, n3) if receivers.received(n2.path(INBOX), "http") else (n3, n2)
    for pid, words in senders(sender).items():
        assert os.sched_getscheduler(pid) == os.SCHED_OTHER
        assert TOKEN.encode() not in words
    assert senders(sender)
    last.path(f"{INBOX}/hang").unlink()

    # The times can differ: the command aligns the nodes' clocks by more events than the mail had.
    incident = n3.cli("incident", "last").stdout.partition("; over after")[0]
    headline = mail["body"].splitlines()[0]
    assert "loss of n1" in incident
    assert headline.startswith(f"{incident}; over after")
    assert mail["subject"].endswith(headline)
    assert "what happened, after the last sign of life:" in mail["body"]
    assert " s  n2 is master" in mail["body"]
    assert "what each node saw:" in first["body"]
    assert first["id"] in mail["headers"]["Message-ID"]
    n2.cli("settings", "set", "notify.delay_s=3")  # not earlier: an incident that outlasts the delay is two messages

    # The node whose webhook hangs dies. The last node sends again, although it has no quorum, and then reports that.
    assert not noted(sender, "lease-ended")
    sender.power_off()
    wait_for(lambda: got_by([last], "http", "over after"), "the last node sends again", LIMIT_S)
    assert len(got_by([last], "http", "over after")) == 1
    assert {each["id"] for each in got(cluster, "http", "over after")} == {first["id"]}
    assert await_one(cluster, "mail", "no quorum")["subject"].endswith(f"no quorum on {last.name}")
    assert len(got(cluster, "mail", "over after")) == 1
    assert TOKEN not in "".join(last.log_lines())


def test_a_failed_delivery_shows_in_check_and_is_repeated_without_a_store(make_cluster) -> None:
    cluster = make_cluster(nodes=3, token=2000, settings={"store": {"url": "off"}})
    n1, n2, n3 = cluster.nodes
    cluster.start_daemons()
    await_settled(cluster, n1)
    n2.cli("settings", "set", "notify.mail=ops@example.org", "notify.delay_s=3")
    n2.cli("settings", "set", "notify.webhook=-", input=NOTIFY["webhook"])
    assert TOKEN not in n1.cli("settings", "show").stdout + n1.cli("settings", "diff").stdout
    assert "can read notify" not in n1.cli("check", check=False).stdout
    n2.cli("settings", "unset", "notify.webhook")
    n3.kill_corosync()

    def check(node):
        return "".join(line for line in node.cli("check", check=False).stdout.splitlines() if " notify: " in line)

    wait_for(lambda: noted(n1, "notification-failed") and noted(n2, "notification-failed"), "the nodes take turns", LIMIT_S)
    wait_for(lambda: check(n1).startswith("warning") and "Connection refused" in check(n1), "check shows it", LIMIT_S)
    listen(cluster)
    assert n1.cli("notify", "test").stdout == "mail: localhost:25 has accepted the message for ops@example.org\n"
    wait_for(lambda: check(n2).startswith("ok"), "the failure is cleared everywhere", LIMIT_S)
    assert "the store is switched off" in await_one(cluster, "mail", "loss of n3; over")["body"]
    await_one(cluster, "mail", "no quorum on n3")  # without corosync
