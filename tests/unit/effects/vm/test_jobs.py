"""The options of a migration, as libvirt's status file has them."""

import libvirt
import pytest

from corolistener.effects.vm import jobs, sending

SUSPENDS = sending.MIGRATE | libvirt.VIR_MIGRATE_PAUSED
OURS = SUSPENDS | libvirt.VIR_MIGRATE_PERSIST_DEST | libvirt.VIR_MIGRATE_ABORT_ON_ERROR


@pytest.mark.parametrize(("flags", "ours"), [(OURS, True), (OURS | libvirt.VIR_MIGRATE_TLS, True), (SUSPENDS, False)])
def test_only_all_options_of_the_cluster_count_as_its_own(tmp_path, monkeypatch, flags, ours):
    monkeypatch.setattr(jobs, "STATUS", str(tmp_path))
    (tmp_path / "web.xml").write_text(f"<job async='migration out' phase='begin3' flags='{flags:#x}' asyncStarted='7'>")
    assert jobs.outgoing_migration("web").paused is ours
