"""The process that holds the watchdog's descriptor. A pipe shows when its last writer is closed."""

import os
import select

import pytest

from corolistener.daemon.process.holder import Holder
from corolistener.effects.fencing import watchdog_loan


def test_it_keeps_the_descriptor_for_later_processes_until_it_is_told_to_end(tmp_path):
    reading, writing = os.pipe()
    run = str(tmp_path / "run")
    assert Holder(run).take() is None
    try:
        Holder(run).keep(writing)
        Holder(run).keep(writing)  # a second holder would outlast `forget`
        os.close(writing)
        for word in (b"1", b"2"):
            copy = Holder(run).take()
            os.write(copy, word)
            assert (os.read(reading, 1), os.get_inheritable(copy)) == (word, False)
            os.close(copy)
            assert select.select([reading], [], [], 0)[0] == []
    finally:
        Holder(run).forget()
    assert (select.select([reading], [], [], 0)[0], Holder(run).take(), os.listdir(run)) == (
        [reading],
        None,
        [watchdog_loan.LOCK],
    )
    os.close(reading)


def test_a_holder_that_cannot_start_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.executable", "/bin/false")
    monkeypatch.setattr("corolistener.daemon.process.holder.START_S", 60)
    with open(os.devnull) as file, pytest.raises(OSError, match=r"ended"):
        Holder(str(tmp_path)).keep(file.fileno())
