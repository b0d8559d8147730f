"""One cluster for the tests of a module, because a new one costs more than most tests do.

The module's `CLUSTER` has the options of `vms`. The logs keep the lines of earlier tests, so each test names its VMs anew.
"""

from collections.abc import Iterator

import pytest

from lab.vm_stories import Vms, vms
from lab.vms.common import restore_cluster


@pytest.fixture(scope="module")
def module_cluster(request: pytest.FixtureRequest, machine_can: None) -> Iterator[Vms]:
    with vms(verdict=False, **request.module.CLUSTER) as made:
        made.witness.stop()
        yield made


@pytest.fixture
def made(module_cluster: Vms) -> Iterator[Vms]:
    """Provide the module's cluster with all nodes, no VMs, and a new witness. A test must undo its other changes."""
    restore_cluster(module_cluster)
    with module_cluster.cluster.vm_witness() as witness:
        module_cluster.witness = witness
        yield module_cluster
    witness.assert_never_twice()
