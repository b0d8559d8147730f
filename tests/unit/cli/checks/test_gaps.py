"""`check` warns of a host's settings that weaken a proof."""

import os

from corolistener.cli.checks import gaps, report
from corolistener.cli.checks.findings import Found
from corolistener.core.model.config import ProofKind
from corolistener.settings.schema import Fencing, Paths, Settings


def test_only_the_administrators_settings_are_named_and_none_is_mailed(tmp_path, monkeypatch):
    monkeypatch.setattr(gaps.reconnection, "RECOVER", tmp_path / "recover")
    (tmp_path / "recover").write_text("N")
    gaps.reconnection.LockRecovery(str(tmp_path)).enable()
    assert list(gaps.check_weak_proofs(Found(Settings(paths=Paths(run=str(tmp_path))), None, None))) == []
    monkeypatch.setattr(gaps.bmc, "PARAMETERS", tmp_path)
    monkeypatch.setattr(gaps.sysfs, "FIRST", os.stat(os.devnull).st_rdev)
    fencing = Fencing(proofs=(ProofKind.SUSPEND,), watchdog_device=os.devnull)
    told = list(gaps.check_weak_proofs(Found(Settings(fencing=fencing), None, None)))
    assert [each.level for each in told] == ["warning"] * 3
    assert report.from_findings(told, None) == report.from_findings([], None)
