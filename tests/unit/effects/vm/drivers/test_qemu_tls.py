"""Real QEMU: with `migrate_tls`, a VM's memory is sent to another node encrypted, or not at all."""

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab.cluster import Cluster, Node

from corolistener.core.protocol.actions import MigrateVm
from corolistener.core.protocol.events import Outcome, Result
from corolistener.core.protocol.reasons import Reason
from corolistener.ids import NodeId
from unit.effects.vm.stages import RUNNING, UNTIL, Qemu, clean, opened

MIGRATE_URI = "qemu+tcp://{address}/system?unsafe=1"
PKI = "/etc/pki/qemu"


@pytest.fixture
def pair(cluster: Cluster) -> Iterator[tuple[Qemu, Qemu]]:
    """Two nodes, each with its own hypervisor effect, and with encrypted migration enabled."""
    one, two = (Qemu(node.hypervisor, migrate_uri=MIGRATE_URI, migrate_tls=True) for node in cluster.nodes)
    two.prefix, two.shelf = one.prefix, one.shelf
    for _ in clean(one):
        for _ in clean(two):
            yield one, two


def certify(nodes: list[Node], directory: Path) -> None:
    """Create a CA, and for each node a certificate for its address that is valid as both server and client."""

    def openssl(*words: str) -> None:
        subprocess.run(["openssl", *words], cwd=directory, check=True, capture_output=True)

    openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "ca.key", "-out", "ca-cert.pem", "-subj", "/CN=lab")
    for node in nodes:
        place = node.path(PKI)
        place.mkdir(parents=True, exist_ok=True)
        openssl("req", "-newkey", "rsa:2048", "-nodes", "-keyout", "key", "-out", "request", "-subj", f"/CN={node.address}")
        (directory / "extra").write_text(f"subjectAltName=IP:{node.address}\n")
        words = ("-CA", "ca-cert.pem", "-CAkey", "ca.key", "-CAcreateserial", "-extfile", "extra", "-out", "cert")
        openssl("x509", "-req", "-in", "request", *words)
        for name in ("server", "client"):
            (place / f"{name}-cert.pem").write_bytes((directory / "cert").read_bytes())
            (place / f"{name}-key.pem").write_bytes((directory / "key").read_bytes())
        (place / "ca-cert.pem").write_bytes((directory / "ca-cert.pem").read_bytes())


async def moved(one: Qemu, two: Qemu, word: str, via: str = "") -> Outcome:
    vm = one.vm(word)
    assert (await one.start(vm)).result is Result.DONE
    assert (await one.resume(vm)).result is Result.DONE
    await one.see(vm, RUNNING, 1)
    action = MigrateVm(one.ticket(), vm.name, NodeId(2), two.libvirtd.node.address, UNTIL, Reason.PLACED, via=via)
    outcome = await one.do(action)
    if outcome.result is Result.DONE:
        await two.see(vm, RUNNING, 1)
    else:
        await one.see(vm, RUNNING, 1)
        assert vm.name not in two.libvirtd.states()
    return outcome


def test_memory_goes_encrypted_or_not_at_all(pair: tuple[Qemu, Qemu], cluster: Cluster, tmp_path: Path) -> None:
    async def story() -> None:
        one, two = pair
        async with opened(one), opened(two):
            outcome = await moved(one, two, "plain")
            print(outcome.why)
            assert outcome.result is Result.FAILED
            assert "`corolistener config keygen --tls` on both nodes" in outcome.why
            for node in cluster.nodes:
                node.path(PKI).mkdir(parents=True)
            outcome = await moved(one, two, "half")
            print(outcome.why)
            assert outcome.result is Result.FAILED
            assert "`corolistener config keygen --tls` on both nodes" in outcome.why
            await asyncio.to_thread(certify, cluster.nodes, tmp_path)
            outcome = await moved(one, two, "whole")
            assert outcome.result is Result.DONE, outcome.why
            outcome = await moved(one, two, "aside", via=two.libvirtd.node.address6)
            assert outcome.result is Result.DONE, f"the certificate need not name the migration network: {outcome.why}"

    asyncio.run(story())
