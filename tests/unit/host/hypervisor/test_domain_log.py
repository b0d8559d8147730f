"""libvirt's log of a domain. tests/lab/vms/test_emigration.py has that of a real libvirt."""

import pytest

from corolistener.host.hypervisor import domain_log

BEGINS = "1970-01-01 00:00:02.050+0000: initiating migration\n"
ENDS = "1970-01-01 00:00:03.000+0000: shutting down, reason=migrated\nqemu: terminating on signal 15\n"
STARTS = "1970-01-01 00:00:04.000+0000: starting up libvirt version: 9.0.0\n"


@pytest.mark.parametrize(
    ("older", "newer", "migrated"),
    [("", BEGINS + ENDS, True), (ENDS, "", True), (ENDS, STARTS, False), ("", ENDS.replace("migrated", "crashed"), False)],
    ids=["migrated", "rotated", "started-again", "crashed"],
)
def test_only_the_last_instance_counts(tmp_path, older, newer, migrated):
    (tmp_path / "web.log.0").write_text(older)
    (tmp_path / "web.log").write_text(newer)
    assert domain_log.has_migrated("web", str(tmp_path)) is migrated


@pytest.mark.parametrize(("started", "transfers"), [(2049, True), (2051, False)])
def test_the_transfer_of_an_earlier_job_does_not_count(tmp_path, started, transfers):
    (tmp_path / "web.log").write_text(BEGINS)
    status = f"<job type='none' async='migration out' phase='begin3' flags='0x3' asyncStarted='{started}'>"
    assert domain_log.is_transferring("web", status.encode(), str(tmp_path)) is transfers


@pytest.mark.parametrize(
    ("reason", "log", "handed_over"),
    [
        ("migration", BEGINS, True),
        ("api error", BEGINS, True),
        ("migration", STARTS, False),
        ("user", BEGINS, False),
    ],
    ids=["unseen", "resume-failed", "arriving", "paused-later"],
)
def test_a_source_whose_job_has_ended_after_the_last_page(tmp_path, reason, log, handed_over):
    (tmp_path / "web.log").write_text(log)
    status = f"<domstatus state='paused' reason='{reason}' pid='7'>"
    assert domain_log.is_handed_over("web", status.encode(), str(tmp_path)) is handed_over


def test_a_start_counts_behind_the_zeros_of_a_power_loss(tmp_path):
    migrated = b"2027-01-04 22:10:27.000+0000: shutting down, reason=migrated\n"
    (tmp_path / "web.log").write_bytes(migrated + bytes(300) + b"2027-01-04 22:11:38.000+0000: starting up libvirt\n")
    assert not domain_log.has_migrated("web", str(tmp_path))
