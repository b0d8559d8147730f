"""Fixtures for each kind of hypervisor, including lab nodes with real libvirtd and QEMU."""

from collections.abc import Iterator

import pytest
from lab.cluster import Cluster, cannot
from lab.hypervisor import cannot as cannot_carry

from corolistener.effects.vm import jobs

from .stages import Pretended, Qemu, Simulated, Stage, clean, two_of


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Two nodes with libvirtd, but without its hook: no daemon would answer. A test that breaks a node must repair it."""
    if reason := cannot() or cannot_carry():
        pytest.skip(f"no lab here: {reason}")
    with Cluster(nodes=2, hypervisor=True, hook=False) as cluster:
        cluster.start_hypervisors()
        yield cluster


@pytest.fixture
def qemu(cluster: Cluster) -> Iterator[Qemu]:
    """Real QEMU on the first node."""
    yield from clean(Qemu(cluster.nodes[0].hypervisor))


@pytest.fixture
def privileged(monkeypatch):
    """Real QEMU as root, because this machine's /dev/kvm may be closed to other users."""
    if reason := cannot() or cannot_carry():
        pytest.skip(f"no lab here: {reason}")
    monkeypatch.setenv("LAB_QEMU_USER", "root")
    with Cluster(nodes=1, hypervisor=True, hook=False) as cluster:
        cluster.start_hypervisors()
        yield from clean(Qemu(cluster.nodes[0].hypervisor))


@pytest.fixture
def pair(cluster: Cluster) -> Iterator[tuple[Qemu, Qemu]]:
    """Two nodes, each with its own hypervisor effect."""
    yield from two_of(Qemu, cluster)


@pytest.fixture
def pretended() -> Iterator[Pretended]:
    """libvirt's test hypervisor."""
    yield from clean(Pretended())


@pytest.fixture(params=["simulated", "pretended", "qemu"])
def stage(request: pytest.FixtureRequest) -> Iterator[Stage]:
    """Runs the test once for each kind of hypervisor."""
    if request.param == "simulated":
        yield Simulated()
    else:
        yield request.getfixturevalue(request.param)


@pytest.fixture
def status_files(tmp_path, monkeypatch):
    """libvirt's status files are in the test's directory."""
    monkeypatch.setattr(jobs, "STATUS", str(tmp_path))
