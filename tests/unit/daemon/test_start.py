"""The daemon does not start if other users can change its files. One line names the command that corrects this."""

from pathlib import Path

import pytest

from corolistener.daemon import main, start
from corolistener.errors import ConfigError, MissingError
from corolistener.settings.schema import load


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Settings of a machine whose corosync.conf is not read. `Log` raises LookupError when the start has passed all checks."""
    (tmp_path / "vmmgr.conf").touch()
    (tmp_path / "hook").touch(0o755)
    for name in ("state", "run"):
        (tmp_path / name).mkdir(mode=0o700)
    words = [f'[service]\nhook = "{tmp_path}/hook"', f'[paths]\nstate = "{tmp_path}/state"\nrun = "{tmp_path}/run"']
    path = tmp_path / "corolistener.toml"
    path.write_text("\n".join([*words, f'[vmmgr]\nconf = "{tmp_path}/vmmgr.conf"\n']))

    def log(where: str) -> None:
        raise LookupError("it starts")

    monkeypatch.setattr(start, "find_local_node", lambda settings: (1, None))
    monkeypatch.setattr(main, "Log", log)
    return path


@pytest.mark.parametrize("name", ["corolistener.toml", "vmmgr.conf", "hook", "state", "run", "."])
@pytest.mark.parametrize("mode", [0o777, 0o775])
def test_what_others_can_write(path: Path, name: str, mode: int) -> None:
    with pytest.raises(LookupError, match="it starts"):
        main.run(str(path))
    place = (path.parent / name).resolve()
    place.chmod(mode)
    with pytest.raises(ConfigError) as refused:
        main.run(str(path))
    assert f"chmod go-w {place}" in str(refused.value)
    assert "\n" not in str(refused.value)


def test_a_missing_file_is_waited_for(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The daemon releases the duties of the previous process before it waits. SIGTERM aborts the wait."""
    calls: list[str] = []

    def find_local_node(settings: object) -> tuple[int, None]:
        calls.append("looks")
        if len(calls) < 4:
            raise MissingError("corosync.conf", 0, "No such file or directory")
        return 1, None

    monkeypatch.setattr(start, "find_local_node", find_local_node)
    monkeypatch.setattr(start, "AGAIN_S", 0.001)
    monkeypatch.setattr(start.let_go, "release_recorded_duties", lambda run: calls.append("releases"))
    settings = load(str(path))
    assert start.wait_for_prerequisites(settings, lambda: False) == (1, None, None)
    assert calls == ["looks", "releases", "looks", "looks"]
    calls.clear()
    assert start.wait_for_prerequisites(settings, lambda: True) is None
    assert calls == ["looks", "releases"]


def test_a_state_directory_of_a_newer_format(path: Path) -> None:
    with pytest.raises(LookupError, match="it starts"):
        main.run(str(path))
    stamp = path.with_name("state") / "format"
    assert stamp.read_text() == "1\n"
    stamp.write_text("2\n")
    with pytest.raises(ConfigError, match=r"state: a newer corolistener wrote this directory \(format 2, this one knows 1\)"):
        main.run(str(path))
    assert stamp.read_text() == "2\n"
