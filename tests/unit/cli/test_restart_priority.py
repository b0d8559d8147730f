"""Only the programs of a restart take real-time priority before their imports, and a restart imports little
(cli/restart_priority)."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from corolistener.cli import restart_priority
from corolistener.effects.service import held


@pytest.fixture
def config(tmp_path: Path) -> str:
    """Return a settings file whose run directory has the claim of a daemon that systemd had started as `a`."""
    claim = held.Claim(str(tmp_path))
    claim.write_and_lock(held.Held("boot", 1, str(tmp_path), str(tmp_path), "/bin/false", None, "", 1000, invocation="a"))
    claim.close()
    path = tmp_path / "settings.toml"
    path.write_text(f'[paths]\nrun = "{tmp_path}"\n')
    return str(path)


def test_only_a_restart_is_urgent(config: str) -> None:
    assert restart_priority.HELD == held.NAME
    assert restart_priority.is_restart(["--config", config, "run"])
    assert restart_priority.is_restart(["let-go", "--after-stop", f"--config={config}"])
    assert not restart_priority.is_restart(["vm", "start", "run", "--config", config])
    Path(config).with_name(held.NAME).unlink()
    assert not restart_priority.is_restart(["--config", config, "run"])


def test_between_two_daemons_let_go_loads_neither_the_core_nor_the_settings(config: str) -> None:
    words = [sys.executable, "-X", "importtime", "-m", "corolistener", "--config", config, "let-go", "--after-stop"]
    environment = {**os.environ, "SERVICE_RESULT": "success", "INVOCATION_ID": "a"}
    done = subprocess.run(words, env=environment, capture_output=True, text=True, timeout=60, check=True)
    assert "corolistener.effects.service.held" in done.stderr
    assert not [name for name in ("asyncio", "corolistener.core", "corolistener.settings.schema") if name in done.stderr]
    assert Path(config).with_name(held.NAME).exists()
