"""Simulates a freshly installed, unconfigured machine in a temporary directory."""

import socket
from pathlib import Path
from typing import Any

import pytest

from corolistener.cli.hooks import hooks
from corolistener.cli.setup import qdevice_client
from corolistener.effects.keys import certificates, keys
from corolistener.host import sleep, systemd
from corolistener.host.hypervisor import migration_host
from corolistener.host.local_node import own_addresses
from unit.daemon.serving import STATUS

DISTRIBUTIONS = b"""totem {
	version: 2
	cluster_name: debian
}
nodelist {
	node {
		nodeid: 1
		ring0_addr: 127.0.0.1
	}
}
"""


def prepare(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put the distribution's corosync.conf into `root`. Keep the commands away from this machine's own files and systemd."""
    monkeypatch.setattr(keys, "AUTHKEY", root / "authkey")
    monkeypatch.setattr(certificates, "PKI", root / "pki")
    (root / "libvirt").mkdir(exist_ok=True)
    monkeypatch.setattr(hooks, "DIRECTORY", str(root / "libvirt/hooks"))
    monkeypatch.setattr(migration_host, "CONF", root / "qemu.conf")
    monkeypatch.setattr(sleep, "DROP_IN", root / "sleep.conf.d/ours.conf")
    monkeypatch.setattr(qdevice_client, "LINK", root / "qdevice.service")
    monkeypatch.setattr(systemd, "SYSTEMD", root / "no-systemd")
    (root / "corosync.conf").write_bytes(DISTRIBUTIONS)


def own_address() -> str:
    """Return an address of this machine that others may reach; skip the test if it has none."""
    found = sorted(str(each) for each in own_addresses() if each.version == 4 and not each.is_loopback)
    if not found:
        pytest.skip("this machine has only loopback addresses")
    return found[0]


def contents(root: Path) -> dict[str, tuple[bytes, int]]:
    """Return bytes and mode of every file, by its path."""
    found = [path for path in root.rglob("*") if path.is_file()]
    return {str(path.relative_to(root)): (path.read_bytes(), path.stat().st_mode) for path in found}


def status(me: int, *others: int, **more: Any) -> dict[str, Any]:
    """Return the status of a daemon that is a member together with `others`; node 2 is master."""
    nodes = [{**STATUS["nodes"][0], "id": node, "name": f"n{node}"} for node in (me, *others)]
    return {**STATUS, "node": {"id": me, "name": socket.gethostname(), "address": ""}, "nodes": nodes, "master": 2, **more}
