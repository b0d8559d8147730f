"""Commands can still reach the running daemon when the settings file is invalid."""

from pathlib import Path

import pytest

from corolistener.settings import last_good, schema
from unit.cli.conftest import Type
from unit.daemon.serving import Told

BROKEN = ["\n[clod]\nx = 1\n", "\n[cloud]\nip = \n", '\n[service]\nhook = "relative"\n', "\n[[[["]


@pytest.mark.parametrize("broken", BROKEN)
def test_verbs_that_only_need_the_socket_work(typed: Type, daemon: Told, root: Path, broken: str) -> None:
    async def answer(verb: str, *_: object) -> dict[str, object]:
        return {"restart_ms": 5000, "in_force": True, "version": 4}

    daemon.answer = answer
    with (root / "corolistener.toml").open("a") as file:
        file.write(broken)
    assert typed("-l").status == 0
    for words in ("prepare-restart", "panic --reason smoke", "recover", "fence --confirm 13", "node edit n13 --priority 3"):
        got = typed(*words.split())
        assert (got.status, got.err.count("\n")) == (0, 1), "said once, however many sessions it takes"
        assert str(root / "corolistener.toml") in got.err
        assert "asking the daemon that runs with the last good settings" in got.err


def test_verbs_that_need_settings_use_the_last_good_ones(typed: Type, root: Path) -> None:
    file = root / "corolistener.toml"
    good = file.read_text().replace("[paths]", f'[paths]\nstate = "{root}/state"')
    file.write_text(good)
    last_good.save(schema.load(str(file)), str(file))
    (root / "corosync.conf").write_text("totem {\n}\n")
    file.write_text(good + "[[[[")
    got = typed("config", "show")
    assert (got.status, got.out, got.err.count("\n")) == (0, "totem {\n}\n", 1)
    assert "the last good settings are used" in got.err


def test_the_usual_file_may_be_for_root_alone(tmp_path: Path) -> None:
    assert last_good.guess_run_directory(None) == schema.Paths().run
    assert last_good.guess_run_directory(str(tmp_path / "another")) is None
