"""`mirror repair` beside unreadable sectors. A file is the volume of n1."""

import pytest

from unit.cli.mirror.conftest import WEB
from unit.effects.mirror import test_surface

VM = (*WEB, "vm create a on n1 mirrors=web", "advance 3s")
BAD = set(range(24_000, 24_008))


@pytest.fixture
def disk(root, monkeypatch):
    monkeypatch.setattr(test_surface, "SIZE", 12 << 20)
    monkeypatch.setattr("corolistener.effects.mirror.names.volume_path", lambda group, name: str(root / f"{group}-{name}"))
    disk = test_surface.failing_disk(root / "vg0-web", monkeypatch)
    disk.bad = set(BAD)
    return disk


def spoiled(failed, source):
    failure = f"mirror-disk-fails {failed}"
    return f"fault {failure}", "advance 4s", f"fault-ends {failure}", f"fault mirror-bad-sector {source}"


def test_the_way_on_loses_only_the_named_sectors(pair, said, disk):
    scene = pair(*VM, *spoiled("n2", "n1"))
    assert "omit --zero-unreadable" in said("repair web --zero-unreadable --yes", 1)
    for _ in range(2):
        refusal = said("repair web", 1)
        assert "n1 cannot read the sectors 24000 to 24007 of web" in refusal
        assert "`corolistener mirror repair web --zero-unreadable` on n1 LOSES only these sectors" in refusal
    assert "24000 to 24007" in said("list")
    said("repair web --zero-unreadable --yes --dry-run")
    assert "add --yes" in said("repair web --zero-unreadable", 1)
    assert disk.zeros() == set()
    scene.play("fault-ends mirror-bad-sector n1")
    assert said("repair web --zero-unreadable --yes").endswith("both copies of web are current\n")
    assert disk.zeros() == BAD


def test_the_other_host_overwrites_nothing(pair, said, disk):
    pair(*VM, *spoiled("n1", "n2"))
    said("repair web", 1)
    assert "the failing disk is that of n2" in said("repair web --zero-unreadable --yes", 1)
    assert disk.zeros() == set()


def test_the_only_current_copy_is_searched_after_it_has_failed(pair, said, disk):
    alone = ("fault mirror-cut n1", "advance 10s", "fault mirror-disk-fails n1", "advance 4s")
    pair(*VM, *alone, "fault-ends mirror-disk-fails n1", "fault-ends mirror-cut n1", "advance 4s")
    assert "cannot read the sectors 24000 to 24007" in said("repair web --zero-unreadable --yes")
    assert disk.zeros() == BAD
