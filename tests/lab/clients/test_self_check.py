"""`check` and the views of a real cluster agree."""

import urllib.request

from lab.agents import Manner
from lab.machine import SHARED
from lab.node import Node, daemon_argv
from lab.page import serve_page
from lab.stories import CALM, PATIENT, status
from lab.texts import encrypted_conf
from lab.vm_stories import vms
from lab.waiting import wait_for

KEY = "/etc/corolistener/key"
MIGRATION_PORT = "htons(49152)"


def has_problem(node: Node, code: str) -> bool:
    return any(each["code"] == code for each in status(node).get("problems", ()))


def connections_of_check(node: Node, *words: str) -> str:
    return node.run(["strace", "--seccomp-bpf", "-fe", "connect", *daemon_argv("check", *words)], check=False).stderr


def test_a_failing_check_never_stands_beside_all_is_well(machine_can):
    """The cause is gone before the daemon restarts, so only the stored finding can show."""
    with vms(conf=encrypted_conf, timers=CALM, fencing=PATIENT) as made:
        n1, n2, _ = made.cluster.nodes
        address = serve_page(n1)

        def page():
            with urllib.request.urlopen(address, timeout=60) as answer:
                return answer.read().decode()

        wait_for(lambda: "All is well" in page(), "all is well")
        n2.path(KEY).chmod(0o644)
        assert n2.cli("check", check=False).returncode == 1
        wait_for(lambda: "n2 fails its check" in page(), "another node's page shows it")
        assert "All is well" not in page()
        assert "n2 fails its check" in n1.cli("check", check=False).stdout

        n2.path(KEY).chmod(0o600)
        n2.cli("prepare-restart")
        n2.stop_daemon()
        n2.start_daemon()
        assert "n2 fails its check" in wait_for(lambda: n2.cli("status", check=False).stdout, "the new daemon answers")
        wait_for(lambda: n2.cli("check", check=False) and "All is well" in page(), "all is well again")
        wait_for(lambda: not n2.path("/var/lib/corolistener/findings").exists(), "the file is removed")

        assert MIGRATION_PORT in connections_of_check(n1)
        assert MIGRATION_PORT not in connections_of_check(n1, "--for-daemon"), "libvirt would log two errors about each probe"


def test_the_daemon_finds_a_disk_that_no_node_could_open(machine_can):
    with vms(timers=CALM, fencing=PATIENT, cluster={"self_check_s": 15}) as made:
        n1, n2, n3 = made.cluster.nodes

        def is_failover_promised():
            return n1.cli("plan", "--lose", "n3", check=False).returncode == 0

        made.start("web", n3)
        assert is_failover_promised()
        n1.run(["chmod", "a-x", SHARED])
        wait_for(lambda: has_problem(n3, "disk-unusable"), "the self-check has found it", every=0.5)
        wait_for(lambda: not is_failover_promised(), "the failover is not promised", every=0.5)

        n1.run(["chmod", "a+x", SHARED])
        for node in made.on:
            node.cli("check", check=False)
        wait_for(is_failover_promised, "the failover is promised again")

        made.power.manner[3] = Manner.FAILS
        assert "[agent-unusable]" in n2.cli("check", check=False).stdout
        assert not is_failover_promised()
