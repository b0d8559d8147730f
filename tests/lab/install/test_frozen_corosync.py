"""The commands of the setup end after their `--timeout`, and tell a process that hangs from one that has ended."""

import sys

from lab.cluster import wait_for
from lab.install.test_init import found_cluster, fresh_machines, output_at_end, typed
from lab.install.test_join_fails import wall

FILL_BACKLOG = """
import errno, socket
for _ in range(5000):
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as client:
        error = client.connect_ex(b"\\0cmap".ljust(108, b"\\0"))
assert error == errno.EAGAIN, error
"""
"""Leaves what clients leave that have given up. The next client then gets an error at once."""


def test_join_ends(make_cluster):
    n1, n2 = fresh_machines(make_cluster, 2)
    words, token = found_cluster(n1)
    wall(n1, "udp dport 5405")
    with typed(n2, *words, "--timeout", "20", token=token) as running:
        wait_for(lambda: "no quorum yet" in n2.path("/tmp/said").read_text(), "it waits for the quorum")
        n2.pause_corosync()
        assert "corosync does not answer" in output_at_end(n2, running, code=3)


def test_leave_ends_and_forgets_nothing(make_cluster):
    (node,) = fresh_machines(make_cluster, 1)
    found_cluster(node)
    before = node.corosync_conf

    def unfinished_leave():
        with typed(node, "leave", "--forget", "--yes", "--timeout", "1") as running:
            said = output_at_end(node, running, code=3)
        assert node.corosync_conf == before
        return said

    node.stop_daemon()
    node.pause_corosync()
    assert "corosync does not answer" in unfinished_leave()
    node.run([sys.executable, "-c", FILL_BACKLOG])
    assert "corosync does not answer" in unfinished_leave()


def test_leave_waits_for_a_daemon_that_has_no_socket(make_cluster):
    """A daemon closes its sockets before its files."""
    (node,) = fresh_machines(make_cluster, 1)
    found_cluster(node)
    before = node.corosync_conf
    node.pause_daemon()
    node.kill_corosync()
    node.run(["find", "/run/corolistener", "-type", "s", "-delete"])
    with typed(node, "leave", "--forget", "--yes", "--timeout", "1") as running:
        assert "corolistener is shutting down" in output_at_end(node, running, code=3)
    assert node.corosync_conf == before


def test_leave_sees_the_end_of_a_corosync_whose_sockets_are_files(make_cluster):
    (node,) = fresh_machines(make_cluster, 1)
    node.path("/etc/libqb").unlink(missing_ok=True)
    node.path("/etc/libqb").mkdir()
    node.path("/etc/libqb/force-filesystem-sockets").touch()
    found_cluster(node)
    assert "have ended" in node.cli("leave", "--forget", "--yes", "--timeout", "30").stdout
