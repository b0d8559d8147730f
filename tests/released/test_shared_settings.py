"""The previous release can use the shared settings that `init` writes today, and what any release has stored still counts."""

import subprocess
import sys

import pytest
from released import trees

from corolistener.effects.peer.settings_files import shared_settings_path
from corolistener.settings import schema, shared

TEXT = "[fencing]\nwatchdog_timeout_ms = 120000\nisolation_watchdog_ms = 10000\n[vms]\nshutdown_timeout_s = 300\n"
EDIT = """
import sys
from corolistener.settings import editing, schema, shared
settings = schema.load(sys.argv[1])
assert settings.fencing.watchdog_timeout_ms == 120000
before = shared.toml_body(shared.read_installed(settings.shared.path))
text = editing.with_values(before, {"vms.tolerate": 1, "fencing.margin_ms": 2000})
sys.stdout.buffer.write(shared.add_version_header(text, 2, "n2"))
"""


@pytest.mark.long
def test_the_previous_release_reads_and_changes_them(tmp_path):
    if (tree := trees.tree(trees.oldest_member())) is None:
        pytest.skip("this checkout lacks the release")
    own = tmp_path / "corolistener.toml"
    own.touch()
    shared_settings_path(own).write_bytes(shared.add_version_header(TEXT, 1, "init"))
    shared_settings_path(own).write_bytes(subprocess.check_output([sys.executable, "-c", EDIT, own], cwd=tree))
    settings = schema.load(str(own))
    assert (settings.vms.tolerate, settings.fencing.isolation_watchdog_ms) == (1, 10_000)
    assert settings.vms.shutdown_timeout_s == 300


@pytest.mark.parametrize(
    "line",
    [
        "fencing.isolation_watchdog_ms = 10000",
        "self_check_s = 60",
        "hold_s = 0",
        "shutdown_timeout_s = 300",
        "mirrors = true",
        'mirror_network = "10.0.0.0/24"',
        "mirror_verify_days = 7",
        "resync_bandwidth_mib = 60",
    ],
)
def test_a_key_behind_the_mark_of_an_earlier_release_counts(line):
    assert shared.toml_body(f"#0.4.0: {line}\n".encode()) == f"{line}\n"


def test_no_mark_is_written():
    assert shared.add_version_header(TEXT, 1, "init").endswith(TEXT.encode())
