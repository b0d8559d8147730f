"""The search for a VM that writes to an image, on n1. The daemon and the libvirt of both hosts are stand-ins."""

import contextlib
import fnmatch
import os
import stat
from functools import partial
from types import SimpleNamespace

import pytest

from corolistener.cli.common import session
from corolistener.cli.mirror import writers
from corolistener.cli.mirror.images import Unusable
from corolistener.effects.vm import disk_users
from corolistener.errors import EffectError


class Hosts:
    """`written`: for each host whose libvirt answers, the disks of its VM. `vms`: the managed ones, which have the image."""

    def __init__(self, root):
        (root / "share").mkdir()
        self.image = root / "share/image"
        self.image.touch()
        self.written = {1: [], 2: []}
        self.vms = []
        self.mirrors = []

    def status(self):
        nodes = [{"id": node, "name": f"n{node}", "ip": f"192.0.2.{node}"} for node in (1, 2)]
        return {"node": nodes[0], "nodes": nodes, "mirrors": self.mirrors}

    def ask(self, uri):
        node = 2 if "192.0.2.2" in uri else 1
        if node not in self.written:
            raise EffectError("libvirt", "it is away")
        return [("db", str(path)) for path in self.written[node]]


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    found = Hosts(tmp_path)
    vms = SimpleNamespace(
        uri="qemu:///system", migrate_uri="", migrate_tls=False, mirror_group="vg0", shared_storage=["pool:p"]
    )
    nodes = [{"id": node, "memory_mib": 1024} for node in (1, 2)]
    stored = "<domain><devices><disk><source pool='p' volume='image'/></disk></devices></domain>"
    monkeypatch.setattr(session, "load_settings", lambda _: SimpleNamespace(vms=vms, paths=SimpleNamespace(state=tmp_path)))
    monkeypatch.setattr(session, "open_reader", lambda _: contextlib.nullcontext(found))
    monkeypatch.setattr(session, "fetch_vms", lambda _: {"nodes": nodes, "vms": found.vms})
    monkeypatch.setattr(disk_users, "writable_paths_of_instances", found.ask)
    monkeypatch.setattr(disk_users, "read_pool_paths", lambda _: {"p": str(found.image.parent)})
    monkeypatch.setattr(writers.Definitions, "read_definition", lambda *_: stored)
    return found


def verdict(*paths):
    """Return the refusal, or the warnings."""
    try:
        return "".join(writers.refuse_if_written(None, list(map(str, paths))))
    except Unusable as error:
        return error.why


@pytest.mark.parametrize("node", [1, 2])
@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_a_writer_is_found_under_any_name_on_any_host(hosts, tmp_path, node, link):
    link(hosts.image, tmp_path / "link")
    (tmp_path / "other").touch()
    hosts.written[node] = ["/dev/vg0/first", hosts.image]
    assert not verdict(tmp_path / "other")
    assert f"the VM db on n{node} writes" in verdict(tmp_path / "other", tmp_path / "link")


def test_a_local_path_is_another_file_on_another_host(hosts, tmp_path):
    hosts.written[2] = [tmp_path / "local"]
    assert not verdict(tmp_path / "local")
    hosts.written[1] = [tmp_path / "local"]
    assert "on n1 writes" in verdict(tmp_path / "local")


@pytest.mark.parametrize(
    ("state", "on", "said"),
    [
        ("running", False, "on n2 writes"),
        ("suspended", True, "on n2 writes"),
        ("lost", True, "on n2 writes"),
        ("lost", False, "n2 does not answer"),
        ("none", True, "n2 does not answer"),
    ],
)
def test_the_ledger_answers_for_a_silent_host(hosts, state, on, said):
    hosts.vms.append({"name": "db", "node": 2, "state": state, "on": on, "definition": "sum"})
    assert not verdict(hosts.image)
    del hosts.written[2]
    assert said in verdict(hosts.image)


@pytest.mark.parametrize(("connected", "primary"), [(True, False), (False, True), (False, False)])
def test_the_volume_of_a_mirror_is_quiet_only_if_it_is_cut_off(hosts, connected, primary):
    copies = [{"node": 1, "connected": connected, "primary": primary}, {"node": 2, "connected": connected, "primary": True}]
    hosts.mirrors.append({"name": "db", "path": "/dev/mirror/db", "slot": 0, "copies": copies, "vms": []})
    hosts.written[2] = ["/dev/mirror/db"]
    assert ("writes" in verdict("/dev/vg0/mirror-db")) is (connected or primary)


def test_a_process_that_writes_to_a_device_is_found(hosts, monkeypatch):
    """A pipe stands for the device, and only this process is searched."""
    device = hosts.image.with_name("device")
    os.mkfifo(device)
    monkeypatch.setattr(writers, "stat", SimpleNamespace(**vars(stat) | {"S_ISBLK": stat.S_ISFIFO}))
    for flags in (os.O_RDONLY, os.O_RDWR):
        with open(os.open(device, flags | os.O_NONBLOCK)) as file:
            links = [f"/proc/{os.getpid()}/fd/{file.fileno()}"]
            monkeypatch.setattr(writers, "glob", SimpleNamespace(iglob=partial(fnmatch.filter, links)))
            assert (f"process {os.getpid()}" in verdict(device)) is (flags == os.O_RDWR)
