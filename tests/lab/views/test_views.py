"""In these everyday troubles, no view contradicts another view or the machines. `scripts/views` plays all."""

from collections.abc import Iterator

import pytest

from lab.views.playing import busy_pair, play
from lab.vm_stories import Vms


@pytest.fixture(scope="module")
def made(machine_can: None) -> Iterator[Vms]:
    with busy_pair() as made:
        yield made


@pytest.mark.parametrize("trouble", ["local_disk", "libvirtd_down", "bridge_loses_its_card", "dead_host_after_the_failover"])
def test_the_views_agree_with_each_other_and_with_the_machines(made: Vms, trouble: str) -> None:
    assert play(made, trouble) == []
