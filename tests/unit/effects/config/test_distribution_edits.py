"""Manual edits never overwrite a saved version and are never lost. Rollback records are stored next to the saved versions."""

import asyncio
from pathlib import Path

import pytest

from corolistener.confchange.reading import config_id
from corolistener.core.protocol.actions import InstallConfig, WithdrawConfig
from corolistener.coroconf.rewrite import with_version
from corolistener.effects.config.distribution import ConfigFile
from corolistener.host.corosync_conf import KEPT_MOST, Undone, Versions
from unit.effects.confstage import ME, T1, Here

FIVE = (
    b"totem {\nversion: 2\ncluster_name: c\nconfig_version: 5\n}\nnodelist {\nnode {\nnodeid: 2\nring0_addr: 10.0.0.2\n}\n}\n"
)
EDIT = b"# mine\n" + FIVE


def edited(directory: Path, edit: bytes) -> tuple[ConfigFile, list[str]]:
    """Return an effect whose file was edited manually, and the list in which the effect reports overwritten edits."""
    file, replaced = Here(directory).file, list[str]()
    file.versions.path.write_bytes(edit)
    file.versions.in_force, file.on_replaced = FIVE, replaced.append
    return file, replaced


def install(file: ConfigFile, text: bytes) -> None:
    assert asyncio.run(file.perform(InstallConfig(T1, config_id(text), text))).why == ""


@pytest.mark.parametrize("edit", [EDIT, with_version(EDIT, 4), with_version(EDIT, 6), b"totem {"], ids=["5", "4", "6", "bad"])
def test_a_replaced_edit_is_kept_and_reported(tmp_path: Path, edit: bytes) -> None:
    file, replaced = edited(tmp_path, edit)
    for version in (7, 8):
        install(file, with_version(FIVE, version))
    assert [Path(each).read_bytes() for each in replaced] == [edit]
    assert file.versions.read_saved_version(5) == FIVE


@pytest.mark.parametrize("version", [5, 6])
def test_an_edit_that_is_pushed_and_withdrawn(tmp_path: Path, version: int) -> None:
    edit, pushed = with_version(EDIT, version), with_version(EDIT, 6)
    file, replaced = edited(tmp_path, edit)
    install(file, pushed)
    asyncio.run(file.perform(WithdrawConfig(T1, config_id(pushed), config_id(FIVE))))
    assert (file.versions.read_bytes(), replaced) == (FIVE, [])
    assert (tmp_path / "corosync.conf.5.edited").read_bytes() == edit


def test_every_rollback_is_known_until_its_version_is_pruned(tmp_path: Path) -> None:
    file, _ = edited(tmp_path, EDIT)
    for version in range(6, 10):
        install(file, with_version(FIVE, version))
    both = [Undone(6, 5, (ME,), 1.0), Undone(8, 7, (), 2.0)]
    for each in both:
        file.versions.record(each)
    (tmp_path / "corosync.conf.7.undone").write_text("damaged")
    assert Versions(file.versions.path).read_rollbacks() == both
    for version in range(10, 10 + KEPT_MOST):
        install(file, with_version(FIVE, version))
    assert list(tmp_path.glob("corosync.conf.*.*")) == []
