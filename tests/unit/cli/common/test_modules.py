"""What is installed on the host, and the advice on how to install more."""

import ctypes
import importlib.util
import sys

import pytest

from corolistener.cli.common import modules
from corolistener.effects.vm import settings
from corolistener.effects.vm.settings import describe_missing_libvirt, has_libvirt


@pytest.mark.parametrize(
    ("tools", "said"),
    [
        (["apt-get", "dnf"], "apt-get install fence-agents"),
        (["dnf", "yum"], "dnf install fence-agents-all"),
        (["yum"], "yum install fence-agents-all"),
        ([], "apt-get install fence-agents"),
    ],
)
def test_advice_names_the_hosts_tool_and_package(tools, said, tmp_path, monkeypatch):
    for tool in tools:
        (tmp_path / tool).touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert modules.install_command("fence-agents") == said


def test_the_binding_alone_is_no_libvirt(monkeypatch):
    assert has_libvirt()
    load = ctypes.CDLL
    monkeypatch.setattr(ctypes, "CDLL", lambda name: load(f"/nowhere/{name}"))
    assert not has_libvirt()
    assert "apt-get install libvirt-daemon-system" in describe_missing_libvirt()


def test_the_remedy_for_a_missing_binding_fits_the_installation(monkeypatch):
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    assert f"`{sys.executable} -m pip install libvirt-python`" in modules.describe_missing(ModuleNotFoundError(name="libvirt"))
    monkeypatch.setattr(settings, "__file__", "/usr/lib/corolistener/lib/python3/dist-packages/corolistener/settings.py")
    assert describe_missing_libvirt().endswith("`apt-get install python3-libvirt`")
