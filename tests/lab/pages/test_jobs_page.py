"""Plays the snapshots of docs/guide/backups.md."""

import pytest

from lab import manual
from lab.pages.guests import install_web, playing

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]


def test_a_snapshot_is_reverted_on_another_node() -> None:
    with playing(2) as (made, typist):
        install_web(made, typist)
        typist.play("backups", "Take a snapshot")
        typist.type("corolistener vm migrate web --to n2")
        snapshots, revert, listing = manual.steps("backups", "Go back to a snapshot")
        typist.repeat(snapshots)
        typist.type(revert)
        typist.repeat(listing)
