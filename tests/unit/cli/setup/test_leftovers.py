"""What is said about a removed node."""

from corolistener.cli.setup import leftovers
from unit.daemon.simulated import simulated


def test_an_own_agent_and_the_rules_of_vms_are_named(root, capsys):
    own = root / "own.toml"
    own.write_text(f'[paths]\nrun = "{root}/run"\n[[fencing.agent]]\nnodes = ["n2"]\nprogram = "/bin/false"\n')
    story = ("nodes 2 device=1", "vms", "boot", "advance 5s", "vm create a on n1 nodes=n1,n2", "advance 2s")
    with simulated(str(root / "run"), *story):
        leftovers.warn_of_stale_references(str(own), 3, "n3")
        leftovers.warn_of_stale_references(str(own), 2, "n2")
    agent, rules = capsys.readouterr().err.splitlines()
    assert "a fence agent still names n2" in agent
    assert "of a would apply to a new node with the id 2" in rules
