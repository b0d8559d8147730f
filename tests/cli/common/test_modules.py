"""What is installed on the host, and the advice on how to install more."""

import ctypes

import pytest

from corolistener.cli.common import modules
from corolistener.effects.vm.settings import has_libvirt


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
