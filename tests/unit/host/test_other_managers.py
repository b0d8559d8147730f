"""Detection of other cluster managers that control VMs, with real processes and files."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.errors import ConfigError
from corolistener.host import other_managers

CIB = """<cib><configuration><resources>
<group id="all"><primitive id="web" class="ocf" provider="heartbeat" type="VirtualDomain"/></group>
<primitive id="vip" class="ocf" provider="heartbeat" type="IPaddr2"><instance_attributes id="vip-instance_attributes">
<nvpair id="vip-cidr" name="cidr_netmask" value="24"/><nvpair id="vip-ip" name="ip" value="192.0.2.10"/>
</instance_attributes></primitive>
</resources></configuration></cib>
"""


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(other_managers, "PACEMAKER", tmp_path / "cib.xml")
    monkeypatch.setattr(other_managers, "PROXMOX", tmp_path / "resources.cfg")
    monkeypatch.setattr(other_managers, "DAEMON", "pacemaker-test")
    return tmp_path


@pytest.fixture
def pacemaker(files: Path) -> Iterator[None]:
    """A dummy process that has the name of Pacemaker's daemon."""
    program = shutil.copy(str(shutil.which("sleep")), files / "pacemaker-test")
    with subprocess.Popen([program, "600"]) as running:
        yield
        running.kill()


def test_pacemaker_with_vms(files: Path, pacemaker: None) -> None:
    assert (list(other_managers.find_rivals()), other_managers.pacemaker_addresses()) == ([], {})
    (files / "cib.xml").write_text(CIB)
    assert other_managers.pacemaker_addresses() == {"192.0.2.10": "vip"}
    [found] = other_managers.find_rivals()
    assert (found.name, found.vms) == ("Pacemaker", ("web",))
    assert "maintenance-mode" in str(found)
    (files / "cib.xml").write_text(CIB.replace("VirtualDomain", "apache"))
    assert list(other_managers.find_rivals()) == []
    (files / "cib.xml").write_text("<cib>")
    with pytest.raises(ConfigError, match="is not valid XML"):
        list(other_managers.find_rivals())


def test_pacemaker_that_does_not_run_has_nothing_in_its_care(files: Path) -> None:
    (files / "cib.xml").write_text(CIB)
    assert (list(other_managers.find_rivals()), other_managers.pacemaker_addresses()) == ([], {})


def test_proxmox_with_vms(files: Path) -> None:
    (files / "resources.cfg").write_text("ct: 7\n\tstate started\n\nvm: 100\n\tstate started\n\nvm:101\n")
    [found] = other_managers.find_rivals()
    assert (found.name, found.vms) == ("Proxmox's ha-manager", ("100", "101"))
    assert "ha-manager remove" in str(found)
