"""The keeper's comparison of libvirt's files. tests/lab/fencing/test_drift.py has the files of a real libvirt."""

from pathlib import Path

import pytest

from corolistener.core.model.hold.drift import NO_DRIFT, Drift, vm_name_tag
from corolistener.host.hypervisor import baseline
from corolistener.host.hypervisor.baseline import Baseline, Comparison, Entry, Folders

DB = frozenset({vm_name_tag("db")})
DOMAIN = "<domain><disk type='file' device='disk'>\n<source file='/a'/></disk></domain>"
STATUS = f"<domstatus state='running'>{DOMAIN}</domstatus>"


def host(top: Path, passing: bool = False) -> Comparison:
    for name in ("etc", "run", "save", "tpm"):
        (top / name).mkdir()
    (top / "etc/db.xml").write_text(DOMAIN)
    (top / "run/db.xml").write_text(STATUS)
    folders = Folders(f"{top}/etc", f"{top}/run", f"{top}/save")
    entry = Entry(baseline.read_vm_stamp(folders, "db"), (f"{top}/tpm", f"{top}/vars"), on=True, passing=passing)
    baseline.write(str(top), Baseline(folders, {"db": entry}))
    comparison = Comparison(str(top))
    assert comparison.measure_drift(NO_DRIFT) == NO_DRIFT
    return comparison


@pytest.mark.parametrize("file", ["etc/db.xml", "save/db.save", "tpm/state", "vars"])
def test_each_file_counts(tmp_path: Path, file: str) -> None:
    comparison = host(tmp_path)
    (tmp_path / file).write_text("new")
    assert comparison.measure_drift(NO_DRIFT) == Drift(changed=DB)


def test_other_disks_are_remembered_when_the_instance_ends(tmp_path: Path) -> None:
    comparison = host(tmp_path)
    (tmp_path / "run/db.xml").write_text(STATUS.replace("/a", "/other"))
    before = comparison.measure_drift(NO_DRIFT)
    (tmp_path / "run/db.xml").unlink()
    assert comparison.measure_drift(before) == Drift(DB, DB, DB)
    assert comparison.measure_drift(NO_DRIFT) == Drift(stopped=DB)


def test_a_disk_that_is_only_attached_outdates_nothing(tmp_path: Path) -> None:
    comparison = host(tmp_path)
    attached = STATUS.replace("</domain>", "<disk type='file' device='disk'>\n<source file='/b'/></disk></domain>")
    (tmp_path / "run/db.xml").write_text(attached)
    assert comparison.measure_drift(NO_DRIFT) == NO_DRIFT
    (tmp_path / "run/db.xml").write_text(attached.replace("/a", "/other"))
    assert comparison.measure_drift(NO_DRIFT) == Drift(DB, DB)


def test_a_vm_that_has_migrated_away_has_not_changed(tmp_path: Path) -> None:
    comparison = host(tmp_path, passing=True)
    (tmp_path / "run/db.xml").unlink()
    (tmp_path / "etc/db.xml").unlink()
    assert not comparison.measure_drift(NO_DRIFT).changed


def test_unknown_counts_as_changed(tmp_path: Path) -> None:
    comparison = host(tmp_path)
    (tmp_path / "run/new.xml").write_text(STATUS)
    assert comparison.measure_drift(NO_DRIFT).changed == {vm_name_tag("new")}
    (tmp_path / "etc/new.xml").symlink_to("new.xml")
    assert comparison.measure_drift(NO_DRIFT).unknown
    (tmp_path / baseline.BASELINE).write_text("[]")
    assert comparison.measure_drift(NO_DRIFT).unknown


def test_an_edit_of_a_stopped_vm_differs_from_its_start(tmp_path: Path) -> None:
    comparison = host(tmp_path)
    record(tmp_path, {"db": Entry()})
    assert comparison.measure_drift(NO_DRIFT) == Drift(changed=DB)
    (tmp_path / "run/db.xml").unlink()
    assert comparison.measure_drift(NO_DRIFT) == Drift(changed=DB, stopped=DB)


def record(top: Path, vms: dict[str, Entry]) -> None:
    baseline.write(str(top), baseline.read(str(top))._replace(vms=vms))


def test_other_disks_are_remembered_until_the_ledger_has_the_tie(tmp_path: Path) -> None:
    comparison = host(tmp_path)
    (tmp_path / "run/db.xml").unlink()
    record(tmp_path, {})
    assert comparison.measure_drift(Drift(DB, DB)).astray == DB
    record(tmp_path, {"db": Entry(tied=True)})
    assert not comparison.measure_drift(Drift(DB, DB)).astray


def test_a_transient_vm_leaves_the_drift_when_it_ends(tmp_path: Path) -> None:
    comparison = host(tmp_path)
    (tmp_path / "run/appliance.xml").write_text(STATUS)
    before = comparison.measure_drift(NO_DRIFT)
    (tmp_path / "run/appliance.xml").unlink()
    assert comparison.measure_drift(before) == NO_DRIFT


@pytest.mark.parametrize("passing", [False, True])
def test_a_migration_without_a_move_is_a_change(tmp_path: Path, passing: bool) -> None:
    comparison = host(tmp_path, passing)
    (tmp_path / "run/db.xml").write_text(STATUS.replace("<domain>", "<job type='none' async='migration out'/><domain>"))
    assert comparison.measure_drift(NO_DRIFT) == (NO_DRIFT if passing else Drift(changed=DB))
