"""Fixtures that give tests real clusters, and reports that show the nodes' logs when a test fails."""

import fcntl
import os
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import Any

import pytest

from lab import audit, host, packages, quiet
from lab.cluster import Cluster, cannot, live, tails
from lab.waiting import unrest

MakeCluster = Callable[..., Cluster]
TOKEN_MS = 2000
NEWER = "99.0"
LONGEST = (
    "xen_hosts", "package_upgrade", "rpm", "package", "plain_libvirt", "cli", "manual", "user_migrations", "trial_matrix",
    "install_vms", "walk", "cockpit", "views", "install", "long_jobs", "watchdog_guest", "manual_vms", "xapi", "recover",
)  # fmt: skip
"""These files of tests start first, so that none runs alone at the end. Files that compute alternate with files that wait."""
BEFORE = pytest.StashKey[set[str]]()


@pytest.fixture(scope="session")
def machine_can() -> None:
    """Skip the test, with the reason, if this machine cannot run a lab."""
    if reason := cannot():
        pytest.skip(f"no lab here: {reason}")


def raise_cluster(corosync: bool, daemons: bool, **options: Any) -> Cluster:
    """Return a cluster that is up. With `corosync` all nodes are quorate. With `daemons` corolistener is started on all nodes.

    With `hypervisor` libvirtd answers on all nodes.
    """
    cluster = Cluster(**options).up()
    try:
        if cluster.hypervisor:
            cluster.start_hypervisors()
        if corosync:
            cluster.start_corosync()
            cluster.wait_quorate()
        if daemons:
            cluster.start_daemons()
    except BaseException:
        cluster.down()
        raise
    return cluster


@pytest.fixture
def make_cluster(machine_can: None) -> Iterator[MakeCluster]:
    """`make_cluster(corosync=True, daemons=False, **options of Cluster)` makes a cluster that ends with the test."""
    made: list[Cluster] = []

    def make(*, corosync: bool = True, daemons: bool = False, **options: Any) -> Cluster:
        made.append(raise_cluster(corosync, daemons, **options))
        return made[-1]

    yield make
    for cluster in made:
        cluster.down()


@pytest.fixture
def rack(machine_can: None) -> Iterator[Cluster]:
    """Return a network without nodes, for `add_hosts`. Skip the test, with the reason, if no host can run here."""
    if reason := host.cannot():
        pytest.skip(f"no hosts here: {reason}")
    with Cluster(nodes=0, conf="") as cluster:
        yield cluster


@pytest.fixture(scope="session")
def package(package_of: Callable[[str], Path]) -> Path:
    """Return the path of the package. pytest's workers share it, and so do runs that name one directory in LAB_PACKAGES."""
    return package_of("")


@pytest.fixture(scope="session")
def package_of(machine_can: None, tmp_path_factory: pytest.TempPathFactory, worker_id: str) -> Callable[[str], Path]:
    """`package_of(commit)` returns the package of a release, or for "" that of the checkout. Each is built once."""
    if reason := host.cannot():
        pytest.skip(f"no hosts here: {reason}")
    own = tmp_path_factory.getbasetemp()
    shared = own if worker_id == "master" else own.parent

    def find_or_build(commit: str) -> Path:
        directory = Path(os.environ.get("LAB_PACKAGES", shared), "package" + os.environ.get("LAB_RELEASE", "") + commit)
        directory.mkdir(exist_ok=True)
        with (directory / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not list(directory.glob("*.deb")):
                packages.build(directory, commit)
        return next(directory.glob("*.deb"))

    return find_or_build


@pytest.fixture(scope="session")
def newer(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the same package with the version NEWER."""
    return packages.repack(package, tmp_path_factory.mktemp("newer") / "newer.deb", NEWER)


@pytest.fixture(scope="module")
def cluster3(machine_can: None) -> Iterator[Cluster]:
    """Three quorate nodes without daemons, shared by a module. A test that breaks something must repair it."""
    cluster = raise_cluster(True, False, nodes=3, token=TOKEN_MS)
    yield cluster
    cluster.down()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark every test in this directory with `lab`, and put the longest files first."""
    for item in items:
        if item.path.is_relative_to(__file__.rpartition("/")[0]):
            item.add_marker("lab")
    places = {f"test_{name}.py": place for place, name in enumerate(LONGEST, -len(LONGEST))}
    items.sort(key=lambda item: places.get(item.path.name, 0) if item.get_closest_marker("lab") else 0)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Remember the rings that broke before this test, because a module's tests may share a cluster."""
    item.stash[BEFORE] = unrest()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """After each story that has passed, check the logs if it has the mark `quiet`, and ask `why`."""
    if mark := item.get_closest_marker("quiet"):
        with quiet.expecting(*mark.args):
            yield
    else:
        yield
    for cluster in live:
        audit.why_answers(cluster)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Record why a test failed while its clusters are up: rings that broke by themselves, the ends of all logs."""
    report = yield
    if report.failed and report.when != "teardown" and (broken := unrest() - item.stash.get(BEFORE, set())):
        report.sections.append(("lab: a ring broke by itself; this machine may have stalled", "\n".join(sorted(broken))))
    if report.failed and report.when != "teardown" and live and (text := tails()):
        report.sections.append(("lab: what corosync and corolistener wrote", text))
    return report
