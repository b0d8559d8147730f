"""The commands of cman and cxm, typed on real nodes."""

from lab.cluster import wait_for
from lab.install.test_install import found_cluster, members
from lab.manual import TOP
from lab.pages.pair import pair
from lab.stories import status
from lab.typist import Typist


def test_the_old_commands(machine_can):
    with pair() as made, Typist(made.cluster.nodes) as typist:

        def old(command, code=0):
            return typist.type(f"{TOP}/scripts/compat/{command}", code=code)

        assert {"Cluster Member: Yes", "Nodes: 2", "Node ID: 1"} <= set(old("cman_tool status").splitlines())
        for words in ("nodes", "nodes -F id,name", "services", "version"):
            assert old(f"cman_tool {words}") == typist.type(f"corolistener {words}")
        assert old("cman_tool config", code=1) == old("cman_tool version -r", code=1), "the file has not changed"
        old("cman_tool -t 30 wait -q")
        for words in ("cman_tool join -X", "cman_tool leave remove", "cxmd_ctl --force-election"):
            (line,) = old(words, code=1).splitlines()
            assert "no counterpart" in line

        old("cxmd_ctl --force-panic")
        assert status(made.node(1))["panic"]
        old("cxmd_ctl --recover")
        assert not status(made.node(1))["panic"]
        assert old("cxmd_ctl --format", code=1).startswith("corolistener:"), "the verb refuses a disk that is in use"
        old("cman_tool leave -w force")
        assert not status(made.node(1))


def test_the_package_has_them_for_votes_and_membership(rack, package):
    first, second, third = hosts = rack.add_hosts(3)
    found_cluster(hosts, package)
    tool = "/usr/share/corolistener/compat/cman_tool"

    def await_status(line):
        wait_for(lambda: line in first.run([tool, "status"]).stdout.splitlines(), line, every=0.5)

    first.run([tool, "votes", "-v", "2"])
    await_status("Node votes: 2")
    third.run([tool, "leave"])
    await_status("Nodes: 2")
    first.run([tool, "expected", "-e", "3"])
    await_status("Expected votes: 3")

    third.run(["systemd-run", "--unit=typed", "--property=StandardOutput=file:/root/said", tool, "-d", "join"])
    said = third.path("/root/said")
    wait_for(lambda: said.exists() and "corosync[" in said.read_text(), "the terminal shows the log", every=0.5)
    third.run([tool, "-t", "0", "wait"])
    third.run(["systemctl", "stop", "typed"])
    assert third.run([tool, "debug", "-d0"]).stdout.count("info") == 3
    third.run([tool, "join", "-w"])
    await_status("Nodes: 3")

    first.run([tool, "kill", "-n", second.name])
    wait_for(lambda: members(first) == 2, "the node has left", every=0.5)
