"""Tests how `convert` translates a cluster.conf and reports unsupported parts.

tests/lab/membership/test_votes.py starts real nodes with the converted files.
"""

import json
from pathlib import Path

import pytest

from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.settings import schema
from unit.cli.conftest import Type

EXAMPLE = Path(__file__).with_name("cluster.conf")


def test_nodes_links_totem_and_logging_are_carried_over(typed: Type) -> None:
    document = parse(typed("convert", str(EXAMPLE), "--only", "corosync").out.encode())
    facts = read_facts(document)
    assert (facts.cluster_name, facts.config_version, facts.effective_token_ms, facts.expected_votes) == (
        "alpha",
        42,
        5000,
        None,
    )
    assert [(node.nodeid, node.votes) for node in facts.nodes] == [(1, 1), (2, 2), (3, 1)]
    assert facts.nodes[1].addresses == ("172.31.223.47", "10.9.0.2")
    assert [link.get("mcastport") for link in document.sections("totem.interface")] == ["6809", "6810"]
    assert [each.get("subsys") for each in document.sections("logging.logger_subsys")] == ["CPG"]


def test_methods_that_switch_a_node_off_become_agents(typed: Type, root: Path) -> None:
    """A fence method with two power supplies becomes a group, because the node runs on while one supply is on."""
    (root / "new.toml").write_text(typed("convert", str(EXAMPLE), "--only", "settings").out)
    found = schema.load(str(root / "new.toml"))
    assert (found.control.shutdown_timeout_ms, found.fencing.start_grace_s) == (7000, 20)
    assert [(agent.nodes, agent.then, dict(agent.options)) for agent in found.agents] == [
        ((1,), "on", {"ipaddr": "pdu-a", "login": "apc", "passwd": 'se"cr\\et', "port": "1"}),
        ((2,), "on", {"ipaddr": "pdu-a", "login": "apc", "passwd": 'se"cr\\et', "port": "2"}),
        ((2,), "on", {"ipaddr": "pdu-b", "port": "2"}),
        ((3,), "off", {"ipaddr": "pdu-b", "port": "3"}),
    ]
    assert [agent.group for agent in found.agents] == [None, "node2-method1", "node2-method1", None]


@pytest.mark.parametrize(
    ("devices", "kept"),
    [
        ((("pdu-a", "off"), ("pdu-b", "off"), ("pdu-a", "on"), ("pdu-b", "on")), ["on", "on"]),
        ((("pdu-a", "off"), ("pdu-b", "off")), ["off", "off"]),
        ((("pdu-a", "off"), ("pdu-b", "on")), []),
        ((("pdu-a", "off"), ("hand", "off")), []),
    ],
)
def test_a_method_with_several_devices(typed: Type, root: Path, devices: tuple[tuple[str, str], ...], kept: list[str]) -> None:
    both = '<device name="pdu-a" port="2"/><device name="pdu-b" port="2"/>'
    calls = "".join(f'<device name="{name}" port="2" action="{action}"/>' for name, action in devices)
    (root / "cluster.conf").write_text(EXAMPLE.read_text().replace(both, calls))
    got = typed("convert", str(root / "cluster.conf"), "--only", "settings")
    (root / "new.toml").write_text(got.out)
    assert [agent.then for agent in schema.load(str(root / "new.toml")).agents if agent.group] == kept
    assert ("fence method 'both' of node 2 is left out" in got.err) == (not kept)


@pytest.mark.parametrize(("old", "new"), [('"7000"', '"0"'), ('"7000"', '"-1"'), ('"20"', '"6000"'), ('"20"', '"-1"')])
def test_a_duration_is_limited_to_what_the_daemon_accepts(typed: Type, root: Path, old: str, new: str) -> None:
    (root / "cluster.conf").write_text(EXAMPLE.read_text().replace(old, new))
    got = typed("convert", str(root / "cluster.conf"), "--only", "settings")
    (root / "new.toml").write_text(got.out)
    schema.load(str(root / "new.toml"))
    assert " becomes " in got.err


def test_everything_that_is_left_out_is_named(typed: Type) -> None:
    notes = json.loads(typed("convert", str(EXAMPLE), "--json").out)["notes"]
    assert [note.partition(" is left out")[0] for note in notes if " is left out" in note] == [
        "fence method 'human' of node 1",
        *(f"{key} of <cman>" for key in ("expected_votes", "quorum_dev_poll", "debug_mask")),
        *("rrp_problem_count_timeout of <totem>", "<logger CMAN>", "clean_start of <fence_daemon>"),
        *("<quorumd>", "<aisexec>", "<rm>"),
    ]
    assert "link 1 does not need its multicast group 239.1.1.2: knet sends by unicast" in notes
    assert "# 172.31.223.47 had no nodeid, and gets 2\n" in typed("convert", str(EXAMPLE)).out


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("</cman>", "", "not XML: mismatched tag"),
        ("clusternodes", "nodes", "not a cluster.conf"),
        ('nodeid="3"', 'nodeid="1"', "corosync cannot use this"),
        ('votes="2">', 'votes="two">', "votes: expected a whole number, found 'two'"),
        ('<altname name="10.9.0.3"/>', "", "the same number of <altname>"),
        ('name="10.9.0.3"', 'name="10.9.0.3" port="7"', "link 1 needs one port"),
        ('name="10.9.0.3"', "", "needs a name"),
        ('<device name="hand"', '<device name="foot"', "has no <fencedevice>"),
        ('name="alpha"', 'name="a&#10;}"', "cannot write"),
    ],
)
def test_a_file_with_a_mistake_gets_one_line(typed: Type, root: Path, old: str, new: str, said: str) -> None:
    (root / "cluster.conf").write_text(EXAMPLE.read_text().replace(old, new))
    got = typed("convert", str(root / "cluster.conf"))
    assert (got.status, got.out, got.err.count("\n")) == (78, "", 1)
    assert said in got.err


def test_a_key_file_is_kept_and_named(typed: Type, root: Path) -> None:
    text = EXAMPLE.read_text().replace("<cman ", '<cman keyfile="/etc/cluster/key" ').replace('secauth="off"', "")
    (root / "cluster.conf").write_text(text)
    got = typed("convert", str(root / "cluster.conf"), "--only", "corosync")
    assert parse(got.out.encode()).get("totem.keyfile") == "/etc/cluster/key"
    assert "the key file /etc/cluster/key is kept" in got.err
    assert "`corosync-keygen` makes one" not in got.err


@pytest.mark.parametrize(
    ("interfaces", "ports"),
    [
        ('<interface mcastport="5500" mcastaddr="239.1.1.9"/>', ["5500", "6810"]),
        ('<interface ringnumber="1" mcastport="5502"/><interface ringnumber="0" bindnetaddr="10.0.0.0"/>', ["6809", "5502"]),
        ('<interface ringnumber="5" mcastport="5502"/>', ["6809", "6810"]),
    ],
)
def test_the_port_of_an_interface_is_carried_over(typed: Type, root: Path, interfaces: str, ports: list[str]) -> None:
    (root / "cluster.conf").write_text(EXAMPLE.read_text().replace('"2000"/>', f'"2000">{interfaces}</totem>'))
    got = typed("convert", str(root / "cluster.conf"), "--only", "corosync")
    assert [link.get("mcastport") for link in parse(got.out.encode()).sections("totem.interface")] == ports
    assert (": <interface> is left out" in got.err) == (ports == ["6809", "6810"])
