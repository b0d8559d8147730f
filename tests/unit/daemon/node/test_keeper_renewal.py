"""When the daemon replaces the keeper. tests/lab/install/test_keeper_systemd.py does it with systemd and broken packages."""

import asyncio
from types import SimpleNamespace

import pytest

from corolistener.daemon.node import keeper_renewal
from corolistener.daemon.node.keeper_renewal import CALM_LOOKS, OUTDATED

CALM = [True] * CALM_LOOKS


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return the run directory after an update. `systemctl` writes its arguments there."""
    (tmp_path / OUTDATED).touch()
    (tmp_path / "systemctl").write_text(f'#!/bin/sh\necho "$*" >>{tmp_path}/calls\n')
    (tmp_path / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("RUNTIME_DIRECTORY", str(tmp_path))
    monkeypatch.setattr(keeper_renewal, "LOOK_S", 0.001)
    return tmp_path


async def first_line(answers):
    lines = asyncio.Queue()
    log = SimpleNamespace(say=lambda code, why="": lines.put_nowait((code, str(why))))
    task = asyncio.create_task(keeper_renewal.renew_if_outdated(lambda: answers.pop(0), log))
    try:
        return await asyncio.wait_for(lines.get(), 120)
    finally:
        task.cancel()


def test_the_keeper_must_be_dispensable_for_a_while_and_after_the_trial(run):
    answers = [*CALM[1:], False, *CALM, False, *CALM, True]
    assert asyncio.run(first_line(answers)) == ("keeper-replaced", "")
    assert answers == []
    assert (run / "calls").read_text() == "try-restart corolistener-keeper.service\n"
    assert not (run / OUTDATED).exists()


def test_a_keeper_that_cannot_be_imported_replaces_none(run, monkeypatch):
    monkeypatch.setattr(keeper_renewal, "LOAD", "import lost_by_the_update")
    code, why = asyncio.run(first_line([*CALM, True]))
    assert code == "keeper-outdated"
    assert "lost_by_the_update" in why
    assert not (run / "calls").exists()
    assert (run / OUTDATED).exists()
