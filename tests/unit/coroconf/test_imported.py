"""What an import changes in a corosync.conf, and what it leaves as it is."""

from pathlib import Path

import pytest

from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.imported import imported
from corolistener.coroconf.tree import parse
from corolistener.coroconf.validate import problems
from corolistener.errors import ConfigError
from corolistener.ids import NodeId

BY_HAND = """totem {{
	version: 2
	cluster_name: old
}}
quorum {{
	provider: corosync_votequorum
{quorum}}}
nodelist {{
	node {{
		ring0_addr: 10.0.0.7
		nodeid: 7
	}}
	node {{
		ring0_addr: db2
		nodeid: 3
	}}
}}
"""

PCS = """totem {
    version: 2
    cluster_name: hacluster
    transport: knet
    crypto_cipher: aes256
    crypto_hash: sha256
    cluster_uuid: 2bf1d1a3b5d84f2c9c1d
}
nodelist {
    node {
        ring0_addr: node1
        name: node1
        nodeid: 1
    }
    node {
        ring0_addr: node2
        name: node2
        nodeid: 2
    }
}
quorum {
    provider: corosync_votequorum
    two_node: 1
}
logging {
    to_logfile: yes
    logfile: /var/log/cluster/corosync.log
    to_syslog: yes
    timestamp: on
}
"""
PVECM = """logging {
  debug: off
  to_syslog: yes
}
nodelist {
  node {
    name: pve1
    nodeid: 1
    quorum_votes: 1
    ring0_addr: 10.0.0.1
  }
  node {
    name: pve2
    nodeid: 2
    quorum_votes: 1
    ring0_addr: 10.0.0.2
  }
  node {
    name: pve3
    nodeid: 3
    quorum_votes: 1
    ring0_addr: 10.0.0.3
  }
}
quorum {
  provider: corosync_votequorum
}
totem {
  cluster_name: prod
  config_version: 3
  interface {
    linknumber: 0
  }
  ip_version: ipv4-6
  link_mode: passive
  secauth: on
  version: 2
}
"""
CRM = """totem {
    version: 2
    cluster_name: hacluster
    clear_node_high_bit: yes
    token: 5000
    join: 60
    max_messages: 20
    token_retransmits_before_loss_const: 10
    crypto_hash: sha1
    crypto_cipher: aes256
    transport: knet
    interface {
        linknumber: 0
        mcastport: 5405
        ttl: 1
    }
}
logging {
    to_syslog: yes
}
nodelist {
    node {
        ring0_addr: 10.0.0.1
        name: a
        nodeid: 1
    }
    node {
        ring0_addr: 10.0.0.2
        name: b
        nodeid: 2
    }
}
quorum {
    provider: corosync_votequorum
    expected_votes: 2
    two_node: 1
}
"""
"""Sample corosync.conf files from other cluster tools, for two or three nodes. Each lacks different keys that we need."""


def bare(text: str) -> list[str]:
    """Return the lines without those that an import may add."""
    return [line for line in text.splitlines() if line.partition(":")[0].strip() not in ("prio", "config_version")]


def conf(quorum: str = "") -> bytes:
    return BY_HAND.format(quorum=quorum).encode()


def test_names_priorities_and_a_version_are_added() -> None:
    document, changes = imported(parse(conf()), NodeId(7), "db1")
    facts = read_facts(document)
    assert [(node.nodeid, node.name, node.prio) for node in facts.nodes] == [(7, "db1", 99), (3, "db2", 100)]
    assert facts.config_version == 1
    assert [change.partition(":")[0] for change in changes] == [
        "add name",
        "add name",
        "add prio",
        "add totem.config_version, which every change increases",
    ]
    assert imported(document, NodeId(7), "db1") == (document, [])


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        (PCS, ["add prio: 100 to node 1, 99 to node 2", "add totem.config_version"]),
        (PVECM, ["add prio: 100 to node 1, 99 to node 2, 98 to node 3"]),
        (CRM, ["add prio: 100 to node 1, 99 to node 2", "add totem.config_version"]),
    ],
    ids=["pcs", "pvecm", "crm"],
)
def test_files_of_other_programs(text: str, wanted: list[str]) -> None:
    document, changes = imported(parse(text.encode()), NodeId(1), "node1")
    assert [change[: len(start)] for change, start in zip(changes, wanted, strict=True)] == wanted
    assert bare(document.to_bytes().decode()) == bare(text), "the rest stays as it is"


def test_a_name_that_another_node_has_is_not_given_again() -> None:
    document, _ = imported(parse(conf()), NodeId(7), "db2")
    assert [node.name for node in read_facts(document).nodes] == ["", "db2"]


@pytest.mark.parametrize(
    "line",
    ["last_man_standing: 1", "allow_downscale: 1", "auto_tie_breaker: 1", "expected_votes: 1", "expected_votes: 5"],
)
def test_options_that_weaken_the_quorum_are_removed(line: str) -> None:
    document, changes = imported(parse(conf(f"\t{line}\n")), NodeId(7), "db1")
    assert changes[0].startswith(f"remove quorum.{line} (")
    assert line.encode() not in document.to_bytes()
    assert [each for each in problems(document) if each.severity.name != "INFO" and each.code != "crypto"] == []


def test_two_nodes_keep_their_quorum_of_one() -> None:
    document, changes = imported(parse(conf("\ttwo_node: 1\n")), NodeId(7), "db1")
    assert read_facts(document).two_node
    assert not any("two_node" in change for change in changes)


def test_an_error_that_nobody_can_correct_alone_is_refused() -> None:
    text = conf().replace(b"provider: corosync_votequorum", b"provider: other")
    with pytest.raises(ConfigError, match=r"corosync supports is corosync_votequorum; correct this first"):
        imported(parse(text), NodeId(7), "db1")


def test_the_sample_of_vmmanager_gets_the_two_lines_that_corosync_3_needs() -> None:
    before = Path(__file__).with_name("seed.conf").read_bytes()
    document, changes = imported(parse(before), NodeId(2), "")
    assert [each.partition(",")[0] for each in changes] == ["add totem.version: 2", "add quorum.provider: corosync_votequorum"]
    added = [line.strip() for line in document.to_bytes().splitlines() if line not in before.splitlines()]
    assert added == [b"version: 2", b"provider: corosync_votequorum"]
