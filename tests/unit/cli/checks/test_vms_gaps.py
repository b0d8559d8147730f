"""`check` warns of a host's settings that weaken a proof."""

import os

from corolistener.cli.checks import report, vms
from corolistener.cli.checks.findings import Found
from corolistener.core.model.config import ProofKind
from corolistener.settings.schema import Fencing, Paths, Settings


def test_only_the_administrators_settings_are_named_and_none_is_mailed(tmp_path, monkeypatch):
    monkeypatch.setattr(vms.reconnection, "RECOVER", tmp_path / "recover")
    (tmp_path / "recover").write_text("N")
    vms.reconnection.LockRecovery(str(tmp_path)).enable()
    assert list(vms.check_weak_proofs(Found(Settings(paths=Paths(run=str(tmp_path))), None, None))) == []
    monkeypatch.setattr(vms.bmc, "PARAMETERS", tmp_path)
    monkeypatch.setattr(vms.sysfs, "FIRST", os.stat(os.devnull).st_rdev)
    fencing = Fencing(proofs=(ProofKind.SUSPEND,), watchdog_device=os.devnull)
    told = list(vms.check_weak_proofs(Found(Settings(fencing=fencing), None, None)))
    assert [each.level for each in told] == ["warning"] * 3
    assert report.from_findings(told, None) == report.from_findings([], None)
