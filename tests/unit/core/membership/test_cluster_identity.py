"""The daemon acts only in the cluster that its corosync.conf names."""

import pytest

from corolistener.core.machine import Core
from corolistener.core.membership.cluster_identity import describe_mismatch
from corolistener.core.model.config import Cluster, Config, ConfigId, NodeEntry
from corolistener.core.protocol.events import CorosyncConfigVersion
from corolistener.ids import Instant, NodeId

ME = NodeId(3)
CLUSTER = Cluster(ConfigId(7, "a"), "VMmanager", (NodeEntry(NodeId(1), address="10.0.0.1"), NodeEntry(ME, address="10.0.0.3")))
MEND = ": systemctl restart corosync"


@pytest.mark.parametrize(
    ("runs", "why"),
    [
        (CorosyncConfigVersion(7, "VMmanager", ME, ("10.0.0.3", "10.1.0.3")), ""),
        (CorosyncConfigVersion(7), ""),
        (
            CorosyncConfigVersion(0, "debian", NodeId(1), ("127.0.0.1",)),
            "corosync runs cluster debian, the file says VMmanager" + MEND,
        ),
        (CorosyncConfigVersion(7, "VMmanager", NodeId(1), ("10.0.0.1",)), "corosync runs as node 1, the file says 3" + MEND),
        (
            CorosyncConfigVersion(7, "VMmanager", ME, ("10.0.0.9",)),
            "corosync runs with address 10.0.0.9, the file says 10.0.0.3" + MEND,
        ),
        (CorosyncConfigVersion(6, "VMmanager", ME, ("10.0.0.9",)), ""),
        (CorosyncConfigVersion(8, "VMmanager", ME, ("10.0.0.9",)), ""),
        (
            CorosyncConfigVersion(2, "VMmanager", ME, ("10.0.0.9",)),
            "corosync runs with address 10.0.0.9, the file says 10.0.0.3" + MEND,
        ),
        (
            CorosyncConfigVersion(0, "VMmanager", ME, ("127.0.0.1",)),
            "corosync runs with address 127.0.0.1, the file says 10.0.0.3" + MEND,
        ),
    ],
)
def test_what_runs_is_what_the_file_says(runs: CorosyncConfigVersion, why: str) -> None:
    core = Core(Config(ME, "boot", "process", CLUSTER))
    assert describe_mismatch(core.state) == "", "corosync has not reported its configuration yet"
    core.step(runs, Instant(1))
    assert describe_mismatch(core.state) == why
    assert core.status(Instant(1))["foreign"] == (why or None)


def test_the_address_may_change_in_a_file_that_skips_versions() -> None:
    core = Core(Config(ME, "boot", "process", CLUSTER))
    core.step(CorosyncConfigVersion(7, "VMmanager", ME, ("10.0.0.3",)), Instant(1))
    core.state.local_file.accept_external_change(Cluster(ConfigId(20, "b"), "VMmanager", (NodeEntry(ME, address="10.0.0.9"),)))
    assert describe_mismatch(core.state) == ""


def test_it_is_told_once_and_ends() -> None:
    core = Core(Config(ME, "boot", "process", CLUSTER))
    told = core.step(CorosyncConfigVersion(0, "debian", ME), Instant(1))
    assert [each.code.value for each in told if hasattr(each, "code")] == ["corosync-foreign"]
    assert core.step(CorosyncConfigVersion(0, "debian", ME), Instant(2)) == []
    core.step(CorosyncConfigVersion(7, "VMmanager", ME), Instant(3))
    assert "foreign" not in core.state.out.told
