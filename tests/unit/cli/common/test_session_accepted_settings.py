"""Commands skip the validation of settings that the daemon has accepted, and still warn of every later mistake."""

import asyncio
import json
from pathlib import Path

import pytest

from corolistener.core.protocol.actions import InstallSettings
from corolistener.daemon.node.settings_effect import SettingsEffect
from corolistener.errors import ConfigError
from corolistener.settings import last_good, saved, schema, shared
from unit.cli.conftest import Type
from unit.daemon.serving import Told

MISTAKES = {
    "corolistener.toml": "\n[clod]\nx = 1\n",
    "corolistener.shared.toml": "[[[[",
    "vmmgr.conf": "CloudIp nonsense\n",
    "vmmgr.conf.d/old": "CloudIp nonsense\n",
    "vmmgr.conf.d/new": "CloudIp nonsense\n",
}


@pytest.fixture
def accepted(root: Path) -> str:
    """Save the settings as the daemon does at its start. Return the path of the file."""
    own = root / "corolistener.toml"
    own.write_text(own.read_text().replace("[paths]", f'[paths]\nstate = "{root}/state"'))
    (root / "vmmgr.conf.d").mkdir()
    (root / "vmmgr.conf.d/old").touch()
    last_good.save(schema.load(str(own)), str(own))
    assert saved.run_directory_if_unchanged(str(own)) == f"{root}/run"
    return str(own)


@pytest.mark.parametrize("name", MISTAKES)
def test_a_later_mistake_is_reported(typed: Type, daemon: Told, root: Path, accepted: str, name: str) -> None:
    before = typed("status", "--json")
    assert (before.status, before.err) == (0, "")
    with (root / name).open("a") as file:
        file.write(MISTAKES[name])
    with pytest.raises(ConfigError) as raised:
        schema.load(accepted)
    after = typed("status", "--json")
    assert (after.status, after.out) == (0, before.out)
    assert after.err == f"corolistener: {raised.value}; asking the daemon that runs with the last good settings\n"


def test_a_broken_file_without_a_daemon_is_a_configuration_error(typed: Type, accepted: str) -> None:
    with open(accepted, "a") as file:
        file.write("[[[[")
    assert typed("vm", "list").status == 78


def test_a_file_that_others_may_now_write_is_validated_again(root: Path, accepted: str) -> None:
    (root / "vmmgr.conf").chmod(0o666)
    assert saved.run_directory_if_unchanged(accepted) is None


@pytest.mark.parametrize("content", ["", "[]", '{"settings": {"stamps": 1}}'])
def test_a_damaged_copy_is_ignored(root: Path, accepted: str, content: str) -> None:
    (root / "state" / saved.NAME).write_text(content)
    assert saved.run_directory_if_unchanged(accepted) is None


def test_a_copy_without_stamps_vouches_for_nothing(root: Path, accepted: str) -> None:
    file = root / "state" / saved.NAME
    copy = json.loads(file.read_text())
    del copy["settings"]["stamps"]
    file.write_text(json.dumps(copy))
    assert saved.run_directory_if_unchanged(accepted) is None


def test_shared_settings_that_the_daemon_installs_count_as_accepted(root: Path, accepted: str) -> None:
    async def apply(fresh: schema.Settings) -> None:
        last_good.save(fresh, accepted)

    effect = SettingsEffect(lambda: schema.load(accepted), None, lambda: (1000, 1200, 0))
    effect.apply = apply
    text = shared.add_version_header("[vms]\ntolerate = 1\n", 1, "node 1")
    effect.validate_and_stage(text)
    asyncio.run(effect.perform(InstallSettings(1, shared.version_and_checksum(text), ())))
    assert schema.load(accepted).vms.tolerate == 1
    assert saved.run_directory_if_unchanged(accepted) == f"{root}/run"
