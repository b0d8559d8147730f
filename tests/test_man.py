"""The manual pages cover all commands and options, and render without errors."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from corolistener.cli import verbs
from corolistener.cli.hooks import hooks
from corolistener.cli.settings import agents, settings
from corolistener.cli.setup import config, node
from corolistener.cli.vms import vm

MAN = Path(__file__).parents[1] / "docs/man"


def plain(page: str) -> str:
    """Return the page's source without formatting commands."""
    return re.sub(r"\\f.|\"|\\", "", (MAN / page).read_text())


def test_every_verb_action_and_option_is_described() -> None:
    page = plain("corolistener.8")
    for verb in set(verbs.VERBS) - {"config", "hooks", "node", "settings", "vm"}:
        assert re.search(rf"^\.BR? {verb}\b", page, re.M), verb
    for verb, actions in (
        ("config", config.ACTIONS),
        ("node", node.ACTIONS),
        ("hooks", hooks.ACTIONS),
        ("vm", vm.ACTIONS),
        ("settings", settings.ACTIONS),
        ("fence agent", agents.ACTIONS),
    ):
        for action in actions:
            assert re.search(rf"^\.BR {verb} {action}\b", page, re.M), action
    for option in (
        "--list",
        "--json",
        "--config",
        "--version",
        "--help",
        "--from",
        "--token",
        "--token-file",
        "--force",
        "--id",
        "--address",
        "--cloud-ip",
        "--device",
        "--unit",
        "--hook",
        "--timers",
        "--vms",
        "--shared-storage",
        "--yes",
        "--remove",
        "--forget",
    ):
        assert option in page
    for option in ("--id", "--name", "--priority", "--replication", "--confirm", "--test", "--directory", "--reason"):
        assert option in page
    for option in ("--test", "--on", "--to", "--order", "--together", "--apart", "--nodes", "--manage", "--lose", "--dry-run"):
        assert option in page
    for option in ("--no-wait", "--timeout", "--redact", "--no-redact"):
        assert option in page


@pytest.mark.parametrize("page", sorted(path.name for path in MAN.glob("*.[578]")))
def test_man_has_nothing_to_complain_about(page: str) -> None:
    if shutil.which("groff") is None:
        pytest.skip("no groff here")
    command = ["groff", "-man", "-Tutf8", "-ww", str(MAN / page)]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert done.stderr == ""
    assert len(done.stdout) > 2000
