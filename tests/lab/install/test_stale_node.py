"""A host under systemd has missed a change of corosync.conf, and the pull before corosync's start does not work."""

from lab.cluster import wait_for
from lab.install.test_install import CONF, found_cluster, members
from lab.stories import READ_ONLY

HIDDEN = "[Service]\nInaccessiblePaths=/usr/lib/corolistener\n"


def journal(host, unit):
    return host.run(["journalctl", "--no-pager", "-u", unit]).stdout


def test_a_stale_node_backs_off_says_why_and_then_fetches_the_file(rack, package):
    first, _, stale = hosts = rack.add_hosts(3)
    found_cluster(hosts, package)
    stale.run(["systemctl", "stop", "corosync"])
    first.run(["corolistener", "node", "edit", "2", "--priority", "7"])
    sandbox = stale.path("/etc/systemd/system/corosync.service.d/sandbox.conf")
    sandbox.parent.mkdir()
    sandbox.write_text(HIDDEN)
    stale.run(["sh", "-ec", f"{READ_ONLY}; systemctl daemon-reload; systemctl start --no-block corosync"])

    wait_for(lambda: "4 times in a row: waiting 16 s" in journal(stale, "corosync"), "corosync backs off", every=0.5)
    wait_for(lambda: "Read-only file system" in journal(stale, "corolistener"), "the daemon says why", every=0.5)
    assert "Read-only file system" not in journal(stale, "corosync"), "the unit's own pull has run"

    stale.run(["mount", "-o", "remount,rw,bind", "/etc/corosync"])
    wait_for(lambda: members(stale) == 3, "the node is back", every=0.5)
    assert stale.path(CONF).read_text() == first.path(CONF).read_text()
