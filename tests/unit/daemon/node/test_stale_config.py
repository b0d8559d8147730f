"""lab/install/test_install.py has the real fetch."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from corolistener.core.model.config import ConfigId
from corolistener.core.model.view import NO_RING, RingId
from corolistener.daemon.node import stale_config


@pytest.mark.parametrize(("ring", "fetches"), [(NO_RING, True), (RingId(4, 1), False)])
def test_nothing_is_fetched_if_corosync_has_answered_during_the_comparison(monkeypatch, ring, fetches):
    node = Mock()
    node.core.ring = NO_RING
    node.turned.wait_until = AsyncMock(side_effect=[None, EOFError])
    newer = ConfigId(version=7)

    def compared(node, timeout_s):
        node.core.ring = ring
        return SimpleNamespace(chosen=newer, local=ConfigId(version=6), answers=[SimpleNamespace(node=1, id=newer)])

    monkeypatch.setattr(stale_config, "sleep_until_tick", AsyncMock())
    monkeypatch.setattr(stale_config, "_compare_with_peers", compared)
    monkeypatch.setattr(stale_config, "_run_config_pull", AsyncMock(return_value=""))
    with pytest.raises(EOFError):
        asyncio.run(stale_config.keep_fetching_newer_config(node))
    assert stale_config._run_config_pull.called == fetches
    assert node.log.say.called == fetches
