"""The commands of cman and cxm, typed on real nodes."""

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
