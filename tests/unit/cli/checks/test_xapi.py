"""What `check` says about the outage that a pool survives."""

from types import SimpleNamespace

import pytest

from corolistener.cli.checks import xapi
from corolistener.core.model.xapi import Pool
from corolistener.settings import schema


@pytest.mark.parametrize(
    ("fencing", "watchdog_ms", "said"),
    [
        ("", 60_000, []),
        ("", 0, []),
        ("", 31_000, ["the watchdog of node 2 has 31000 ms, and xhad.conf asks for 60000 ms"]),
        ("watchdog_timeout_ms = 10000", 10_000, ["fencing.watchdog_timeout_ms chooses fast timers"]),
    ],
)
def test_a_host_that_is_reset_before_xapis_timeout_is_named(fencing, watchdog_ms, said, tmp_path, monkeypatch):
    path = tmp_path / "settings.toml"
    path.write_text(f'[xapi]\nconfig = "{path}"\n[fencing]\n{fencing}\n')
    settings = schema.load(str(path))
    monkeypatch.setattr(xapi.xhad_conf, "load_pool", lambda *_: Pool("", (), heartbeat_watchdog_s=60))
    status = {"xapi": "online", "nodes": [{"id": 1, "watchdog_ms": None}, {"id": 2, "watchdog_ms": watchdog_ms}]}
    texts = [each.text for each in xapi.check_config_files(SimpleNamespace(settings=settings, status=status))]
    assert [text.partition(":")[0] for text in texts if "watchdog" in text] == said
    assert settings.xapi_config().patient == (not fencing)
