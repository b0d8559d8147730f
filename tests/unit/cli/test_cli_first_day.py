"""What the commands say on a machine on which only the package is installed."""

from pathlib import Path

import pytest

from corolistener.effects.keys import keys

from .conftest import Type
from .fresh import prepare


@pytest.mark.parametrize("words", ["status", "check", "nodes", "vm list"])
@pytest.mark.parametrize("sample", [True, False])
def test_before_init_they_name_init(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch, words: str, sample: bool) -> None:
    prepare(root, monkeypatch)
    if not sample:
        (root / "corosync.conf").unlink()
    got = typed(*words.split())
    said = got.out + got.err
    assert got.status == 1
    assert "`corolistener init`" in said
    assert "systemctl start" not in said
    assert "keygen" not in said


def test_a_node_that_lost_its_file_is_not_told_to_init(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    prepare(root, monkeypatch)
    keys.generate_key(root / "authkey")
    assert "systemctl start corolistener" in typed("status").err
