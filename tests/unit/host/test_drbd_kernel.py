"""Kernels that a read error under DRBD can crash: host/drbd_kernel, and the warning of `check`."""

import gzip
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from corolistener.cli.checks import mirrors
from corolistener.cli.checks.findings import WARNING
from corolistener.host import drbd_kernel
from corolistener.settings.schema import Settings, Vms

AFFECTED = "6.12.74+deb13+1-amd64"


@pytest.fixture
def module_version(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Boot an affected kernel. Return the file that its module would have if it were loaded."""
    uname = os.uname()
    monkeypatch.setattr(os, "uname", lambda: os.uname_result((*uname[:2], AFFECTED, *uname[3:])))
    monkeypatch.setattr(drbd_kernel, "MODULE_VERSION", tmp_path / "version")
    monkeypatch.setattr(drbd_kernel, "DOCS", tmp_path)
    return tmp_path / "version"


@pytest.mark.parametrize(
    "release", ["5.10.0-30-amd64", "6.1.0-40-amd64", "6.3.13", "6.6.130", "6.12.77+deb13-amd64", "6.18.17", "6.19.7", "7.0", ""]
)
def test_sound_kernels(release: str) -> None:
    assert drbd_kernel.risk_of_release(release) == ""


@pytest.mark.parametrize(
    ("release", "sound"),
    [
        ("6.4.0", "7.0"),
        ("6.6.129", "6.6.130"),
        ("6.8.0-90-generic", "7.0"),
        ("6.12.9+bpo-amd64", "6.12.77"),
        ("6.12.76", "6.12.77"),
        ("6.18.16", "6.18.17"),
        ("6.19-amd64", "6.19.7"),
    ],
)
def test_affected_kernels_are_told_what_to_boot(release: str, sound: str) -> None:
    assert drbd_kernel.risk_of_release(release).endswith(f"boot Linux {sound} or later")


def test_only_the_kernels_own_module_is_judged(module_version: Path) -> None:
    assert AFFECTED in drbd_kernel.read_error_risk()
    module_version.write_text("8.4.11\n")
    assert AFFECTED in drbd_kernel.read_error_risk()
    module_version.write_text("9.2.12\n")
    assert drbd_kernel.read_error_risk() == ""


@pytest.mark.usefixtures("module_version")
@pytest.mark.parametrize("fix", ["  * CVE-2026-23285", "    - drbd: fix null-pointer dereference on local read error"])
def test_a_vendors_fix_counts_only_in_the_changelog_of_the_running_kernel(tmp_path: Path, fix: str) -> None:
    def install(package: str, changelog: bytes) -> None:
        (tmp_path / package).mkdir()
        (tmp_path / package / "changelog.Debian.gz").write_bytes(changelog)

    install("linux-modules-6.8.0-200-generic", gzip.compress(fix.encode()))
    install(f"linux-image-{AFFECTED}", gzip.compress(b"  * CVE-2026-23356"))
    install(f"linux-headers-{AFFECTED}", gzip.compress(fix.encode())[:-10])
    assert drbd_kernel.read_error_risk()
    install(f"linux-modules-{AFFECTED}", gzip.compress(fix.encode()))
    assert not drbd_kernel.read_error_risk()


@pytest.mark.usefixtures("module_version")
@pytest.mark.parametrize(("group", "levels"), [("vg0", [WARNING]), (None, [])])
def test_check_warns_only_on_a_host_of_mirrors(group: str | None, levels: list[str]) -> None:
    found = SimpleNamespace(settings=Settings(vms=Vms(uri="qemu:///system", mirrors=True, mirror_group=group)))
    assert [each.level for each in mirrors._check_read_error_risk(found)] == levels
