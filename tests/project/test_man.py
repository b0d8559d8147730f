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

MAN = Path(__file__).parents[2] / "docs/man"


def plain(page: str) -> str:
    """Return the page's source without formatting commands."""
    return re.sub(r"\\f.|\\[%&]|\"|\\", "", (MAN / page).read_text())


def test_every_verb_action_and_option_is_described() -> None:
    page = plain("corolistener.8")
    synopses = dict(re.findall(r"(?m)^\.TP\n([a-z][a-z -]*?)( [-A-Z.[].*| \S+\|.*|)\n\.RS$", page))
    for verb in verbs.VERBS:
        assert verb in synopses
    for verb, actions in (
        ("config", config.ACTIONS),
        ("node", node.ACTIONS),
        ("hooks", hooks.ACTIONS),
        ("vm", vm.ACTIONS),
        ("settings", settings.ACTIONS),
        ("fence agent", agents.ACTIONS),
    ):
        for action in actions:
            assert f"{verb} {action}" in synopses
    assert synopses["vm stop"] == " NAME [--force] [--wait] [--no-wait] [--timeout S] [--cancel]"
    for verb in (*verbs.VERBS, verbs.AGENT):
        for option in verbs.parser_of(verb).option_strings():
            assert option in page
    for option in verbs.parser().option_strings():
        assert option in page


@pytest.mark.parametrize("page", sorted(path.name for path in MAN.glob("*.[578]")))
def test_man_has_nothing_to_complain_about(page: str) -> None:
    if shutil.which("groff") is None:
        pytest.skip("no groff here")
    command = ["groff", "-man", "-Tutf8", "-ww", str(MAN / page)]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert done.stderr == ""
    assert len(done.stdout) > 2000
