"""Plays the sections on capacity of docs/guide/placement.md."""

import pytest

from lab import manual
from lab.pages.guests import SMALL, any_size, playing, start_filling

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]


def test_room_is_made_and_kept() -> None:
    with playing(3, **SMALL) as (made, typist):
        for name, node in zip(("web", "db", "test"), made.on, strict=True):
            start_filling(made, name, node, 60.4)
        full, stop, enough, status = manual.steps("placement", "Can any N nodes be lost?")
        typist.repeat(full, code=1)
        typist.type(stop)
        typist.repeat(any_size(enough))
        typist.repeat(status, limit_s=20)
        tolerate, start, overcommit = manual.steps("placement", "Keeping the guarantee")
        typist.type(tolerate)
        typist.type(start, code=1)
        assert "tolerate" in typist.type("virsh start test", on=made.node(3), code=1)
        typist.type(overcommit)
