"""The setup turns off libvirt's `dynamic_ownership`, and `check` demands that."""

from pathlib import Path

import pytest

from corolistener.cli.checks import ownership
from corolistener.settings.schema import Settings, Vms

from .test_check import found

SHARING = Settings(vms=Vms(uri="qemu:///system", shared_storage=("/srv/shared",)))


@pytest.fixture
def conf(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(ownership, "QEMU_CONF", str(path := tmp_path / "qemu.conf"))
    return path


def levels(settings: Settings = SHARING) -> list[str]:
    return [each.level for each in ownership.check(found(settings))]


@pytest.mark.parametrize("text", [None, "", "#dynamic_ownership = 0\nuser = 'root'"])
def test_the_default_is_an_error_until_the_setup_has_run(conf: Path, text: str | None) -> None:
    if text is not None:
        conf.write_text(text)
    assert levels() == ["error"]
    assert ownership.turn_off(SHARING)
    assert conf.read_text().startswith(text or "")
    assert levels() == ["ok"]
    assert not ownership.turn_off(SHARING)


def test_an_administrators_value_is_reported_and_kept(conf: Path) -> None:
    conf.write_text(" dynamic_ownership=1\n")
    assert not ownership.turn_off(SHARING)
    assert (conf.read_text(), levels()) == (" dynamic_ownership=1\n", ["error"])


@pytest.mark.parametrize(
    "vms", [Vms(uri="qemu:///system", shared_storage=("rbd",)), Vms(uri="xen:///", shared_storage=("/s",))]
)
def test_without_shared_files_of_qemu_nothing_is_needed(conf: Path, vms: Vms) -> None:
    assert not ownership.turn_off(Settings(vms=vms))
    assert (conf.exists(), levels(Settings(vms=vms))) == (False, [])
