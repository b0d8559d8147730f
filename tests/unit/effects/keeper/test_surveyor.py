"""The drifts outlast a boot, and a comparison that hangs counts as a change."""

import _thread
import os
from pathlib import Path

import pytest
from lab.waiting import wait_for

from corolistener.core.model.hold.drift import NO_DRIFT, TAG_MASK, TAGS_MOST, UNKNOWN_DRIFT, Drift
from corolistener.core.model.hold.records import HoldReport, Sighting
from corolistener.effects.keeper import hold_files, surveyor
from corolistener.host.hypervisor import baseline


def test_the_next_boot_begins_with_the_stored_drifts(tmp_path: Path) -> None:
    drifts = ((2, Drift(frozenset({7}))),)
    hold_files.restore_stored_drifts(str(tmp_path), str(tmp_path))
    working = surveyor.Surveyor(str(tmp_path))
    _thread.start_new_thread(working.store_forever, ())
    working.request_survey_and_store(None, drifts)
    wait_for((tmp_path / hold_files.DRIFTS).exists, "they are stored")
    hold_files.restore_stored_drifts(str(tmp_path), str(tmp_path))
    assert hold_files.read_report(str(tmp_path)) == HoldReport(drifts=drifts)


def test_a_late_comparison_is_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(surveyor, "LATE_MS", -1)
    hanging = surveyor.Surveyor(str(tmp_path))
    hanging.request_survey_and_store(NO_DRIFT, ())
    assert hanging.latest_drift() == UNKNOWN_DRIFT
    tags = frozenset({7})
    hanging.request_survey_and_store(Drift(tags, tags), ())
    assert hanging.latest_drift() == Drift(tags, tags, unknown=True), "only the last drift knows the disks of an ended instance"


def test_the_largest_drifts_fit_into_a_report_as_unknown(tmp_path: Path) -> None:
    tags = frozenset(range(TAG_MASK - TAGS_MOST, TAG_MASK))
    nodes = range(2**31, 2**31 + 64)
    sightings = tuple(Sighting(node, 2**40, 2**40) for node in nodes)
    drifts = tuple((node, Drift(tags, tags, tags)) for node in nodes)
    hold_files.write_report(str(tmp_path), HoldReport(sightings=sightings, drifts=drifts))
    assert all(hold_files.read_report(str(tmp_path)).drift_of(node).unknown for node in nodes)


def test_a_store_that_hangs_delays_no_comparison(tmp_path: Path) -> None:
    hold_files.restore_stored_drifts(str(tmp_path), str(tmp_path))
    os.mkfifo(tmp_path / f"{hold_files.DRIFTS}.new")
    working = surveyor.Surveyor(str(tmp_path))
    _thread.start_new_thread(working.compare_forever, ())
    _thread.start_new_thread(working.store_forever, ())
    drifts = ((2, UNKNOWN_DRIFT),)
    working.request_survey_and_store(NO_DRIFT, drifts)
    wait_for(working.latest_drift, "the first comparison has ended")
    baseline.write(str(tmp_path), baseline.Baseline(None, {}))
    working.request_survey_and_store(NO_DRIFT, drifts)
    wait_for(lambda: working.latest_drift() == NO_DRIFT, "the second comparison has ended")
