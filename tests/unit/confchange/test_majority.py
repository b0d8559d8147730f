"""After a manual reload, the node whose file differs gives way (confchange/majority, core/configuration/reloads)."""

import pytest

from corolistener.confchange.majority import may_cut_links, nodes_with_prevailing_file
from corolistener.confchange.reading import config_id
from corolistener.core.configuration import reloads
from corolistener.core.configuration.transaction import Stage
from corolistener.core.model.config import Cluster, Config, ConfigId, NodeEntry
from corolistener.core.protocol.actions import MendConfig
from corolistener.core.state import State
from corolistener.ids import Instant, NodeId

ME = NodeId(3)


def conf(version: int = 5, nodes: str = "123", totem: str = "", more: str = "") -> bytes:
    entries = "".join(f"node {{\nring0_addr: 10.0.0.{each}\nnodeid: {each}\n}}\n" for each in nodes)
    return f"totem {{\ncluster_name: x\nconfig_version: {version}\n{totem}}}\nnodelist {{\n{entries}}}\n{more}".encode()


GOOD = conf()
KNOWN = config_id(GOOD)
DEBUG = conf(more="logging {\ndebug: on\n}\n")


def winners(own: bytes, *others: bytes, known: ConfigId | None = KNOWN) -> tuple[int, ...]:
    return nodes_with_prevailing_file(own, dict(zip(map(NodeId, (1, 2, 4, 5)), others, strict=False)), ME, known)


@pytest.mark.parametrize(
    ("own", "yields", "cuts"),
    [
        (conf(nodes="13"), True, True),
        (conf(4, "13"), True, True),
        (conf(6, "13"), True, True),
        (GOOD.replace(b"10.0.0.2", b"10.0.0.9"), True, True),
        (conf(totem="keyfile: /etc/other\n"), True, True),
        (GOOD.replace(b"nodeid: 3\n", b"nodeid: 3\nquorum_votes: 5\n"), True, False),
        (conf(nodes="1234"), True, False),
        (GOOD[:-20], True, False),
        (conf(6, "1234"), False, False),
        (DEBUG, False, False),
        (b"# a remark\n" + GOOD, False, False),
    ],
)
def test_which_edits_give_way_and_which_need_a_restart_of_corosync(own: bytes, yields: bool, cuts: bool) -> None:
    assert winners(own, GOOD, GOOD) == ((1, 2) if yields else ())
    assert may_cut_links(own, GOOD) is cuts


def test_only_a_majority_of_all_nodes_prevails() -> None:
    lacking, five = conf(nodes="13"), conf(nodes="12345")
    assert winners(lacking, GOOD) == ()
    assert winners(lacking, lacking, GOOD) == (), "the operator is removing node 2 by hand"
    assert winners(lacking, five, five) == ()
    assert winners(lacking, five, five, lacking, five) == (1, 2, 5)


def test_a_file_without_this_node_never_prevails() -> None:
    assert winners(GOOD, conf(nodes="12"), conf(nodes="12")) == ()


def test_a_harmless_edit_elsewhere_counts_but_is_not_copied() -> None:
    assert winners(conf(nodes="13"), DEBUG, GOOD) == (2, 1)


def test_a_version_that_the_daemon_has_stored_stays() -> None:
    """A node may be the first to store a rollback, or the last to store a change. `config pull` keeps such a file too."""
    for own in (conf(6, "13"), conf(4, "13")):
        assert winners(own, GOOD, GOOD, known=config_id(own)) == winners(own, GOOD, GOOD, known=None) == ()
    assert winners(conf(nodes="13"), GOOD, GOOD, known=None) == (1, 2)


@pytest.mark.parametrize("manual", [True, False])
def test_only_a_manual_reload_delays_fencing_and_compares_files(manual: bool) -> None:
    s = State.from_config(Config(ME, "boot", "run", Cluster(KNOWN, "x", tuple(NodeEntry(NodeId(each)) for each in (1, 2, 3)))))
    s.group.pending[NodeId(2)] = Instant(0)
    s.transaction.stage = Stage.IDLE if manual else Stage.RELOADING
    reloads.on_corosync_reloaded(s, Instant(7))
    assert s.fencing.spared_until == ({2: 7 + reloads.SPARED_MS} if manual else {})
    assert [type(each) for each in s.out.take_actions()] == [MendConfig] * manual
