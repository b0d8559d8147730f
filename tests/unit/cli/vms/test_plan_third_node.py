"""The answers about the third node of the README's mirrored cluster, which votes and runs no VMs."""

from pathlib import Path

import pytest
from project.guide.clusters import CLUSTERS, MIRRORED, Desk, Site

from unit.cli.conftest import Type


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Site:
    nodes, vms = CLUSTERS[MIRRORED]
    monkeypatch.setitem(CLUSTERS, MIRRORED, (nodes, f"{vms} tolerate=1"))
    return Site(MIRRORED, "n1")


def test_its_drill_is_refused_because_it_has_no_vms(typed: Type, site: Site, root: Path) -> None:
    with Desk(site, "n1").open(root / "run"):
        done = typed("drill", "n3", "--dry-run")
        assert (done.status, "n3 cannot be drilled: it runs no VMs" in done.err) == (1, True)
        assert typed("drill", "n2", "--dry-run").status == 0


def test_its_death_costs_a_vote_but_neither_memory_nor_vms(typed: Type, site: Site, root: Path) -> None:
    site.play("kill n3; advance 40s")
    with Desk(site, "n1").open(root / "run"):
        status = typed("status").out
        assert "- the cluster tolerates no loss now [reserve-too-small]" in status
        assert "cannot be listed" not in status + typed("vm", "show", "mail").err


def test_a_host_with_the_only_current_copy_makes_the_warning_definite(typed: Type, site: Site, root: Path) -> None:
    site.play("mirror n1 offline web of=n2; advance 20s")
    with Desk(site, "n1").open(root / "run"):
        assert typed("plan", "--any", "1").out.splitlines()[-1].startswith("no: ")
        assert "even without this change, not all VMs would survive" in typed("maintenance", "n2", "on").err
