"""`check` and the views of a real cluster agree."""

import urllib.request

from lab.node import daemon_argv
from lab.page import serve_page
from lab.texts import encrypted_conf
from lab.vm_stories import vms
from lab.waiting import wait_for

KEY = "/etc/corolistener/key"
MIGRATION_PORT = "htons(49152)"


def test_a_failing_check_never_stands_beside_all_is_well():
    with vms(conf=encrypted_conf) as made:
        n1, n2, _ = made.cluster.nodes
        address = serve_page(n1)

        def page():
            with urllib.request.urlopen(address, timeout=60) as answer:
                return answer.read().decode()

        wait_for(lambda: "All is well" in page(), "all is well")
        n2.path(KEY).chmod(0o644)
        assert n2.cli("check", check=False).returncode == 1
        assert "n2 fails its check" in n2.cli("status").stdout
        wait_for(lambda: "n2 fails its check" in page(), "another node's page shows it")
        assert "All is well" not in page()
        assert "n2 fails its check" in n1.cli("check", check=False).stdout

        n2.path(KEY).chmod(0o600)
        assert n2.cli("check", check=False).returncode == 0
        wait_for(lambda: "All is well" in page(), "all is well again")


def test_a_finding_outlasts_a_restart_of_the_daemon():
    """The cause is gone before the restart, so only the stored finding can show."""
    with vms(nodes=2, conf=encrypted_conf) as made:
        n1, n2 = made.cluster.nodes
        n2.path(KEY).chmod(0o644)
        wait_for(lambda: n2.cli("check", check=False) and "n2 fails its check" in n1.cli("status").stdout, "the finding")
        n2.path(KEY).chmod(0o600)
        n2.cli("prepare-restart")
        n2.stop_daemon()
        n2.start_daemon()
        assert "n2 fails its check" in wait_for(lambda: n2.cli("status", check=False).stdout, "the new daemon answers")
        wait_for(lambda: n2.cli("check", check=False) and "fails its check" not in n2.cli("status").stdout, "its end")
        wait_for(lambda: not n2.path("/var/lib/corolistener/findings").exists(), "the file is removed")


def test_the_self_check_probes_no_port_of_libvirt():
    """libvirt would log two errors about each probe."""
    with vms(nodes=2) as made:

        def connects(*words):
            return made.node(1).run(["strace", "-fe", "connect", *daemon_argv("check", *words)], check=False).stderr

        assert MIGRATION_PORT in connects()
        assert MIGRATION_PORT not in connects("--for-daemon")
