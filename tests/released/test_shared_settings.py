"""Earlier releases can use the shared settings that `init` writes today."""

import subprocess
import sys

import pytest
from released import trees

from corolistener.effects.peer.settings_files import shared_of
from corolistener.settings import schema, shared

TEXT = "[fencing]\nwatchdog_timeout_ms = 120000\nisolation_watchdog_ms = 10000\n[vms]\nshutdown_timeout_s = 300\n"
EDIT = """
import sys
from corolistener.settings import editing, schema, shared
settings = schema.load(sys.argv[1])
assert settings.fencing.watchdog_timeout_ms == 120000
text = editing.with_values(shared.body(shared.read(settings.shared.path)), {"vms.tolerate": 1, "fencing.margin_ms": 2000})
sys.stdout.buffer.write(shared.stamped(text, 2, "n2"))
"""


@pytest.mark.long
@pytest.mark.parametrize("commit", ["bd7c233d", "9b847e69", "55baad7c"])
def test_a_release_reads_and_changes_them_and_the_newer_key_stays(commit, tmp_path):
    if (tree := trees.tree(commit)) is None:
        pytest.skip("this checkout lacks the release")
    own = tmp_path / "corolistener.toml"
    own.touch()
    shared_of(own).write_bytes(shared.stamped(TEXT, 1, "init"))
    shared_of(own).write_bytes(subprocess.check_output([sys.executable, "-c", EDIT, own], cwd=tree))
    settings = schema.load(str(own))
    assert (settings.vms.tolerate, settings.fencing.isolation_watchdog_ms) == (1, 10_000)
    assert settings.vms.shutdown_timeout_s == 300


def test_users_do_not_see_the_mark():
    stored = shared.stamped(TEXT, 1, "init")
    assert b"\nisolation" not in stored
    assert shared.body(stored) == TEXT
