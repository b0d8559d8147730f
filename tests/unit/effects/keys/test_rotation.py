"""Tests the steps of a key rotation and the certificates derived from the key, with real files, pull server and TLS."""

import contextlib
import itertools
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from corolistener.effects.keys import certificates, keys
from corolistener.effects.keys.certificates import LIBVIRT, QEMU, Credentials
from corolistener.effects.keys.rotation import Keyring
from corolistener.effects.peer.pull import Pull, query_other_nodes
from corolistener.effects.peer.pull_server import PullServer
from corolistener.errors import RequestRefused
from corolistener.host import systemd
from corolistener.host.threads import run_in_thread
from corolistener.ids import NodeId
from corolistener.wire.pull import Key, Rotation, Step
from unit.effects.pullers import KEY, Asking, address, text

NEW, OTHER = Key("key", b"n" * 32), Key("key", b"x" * 32)


@pytest.fixture(autouse=True)
def away_from_this_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(systemd, "SYSTEMD", tmp_path / "no-systemd")
    monkeypatch.setattr(certificates, "PKI", tmp_path / "pki")
    monkeypatch.setattr(certificates, "QEMU_CONF", tmp_path / "qemu.conf")
    monkeypatch.setattr(certificates, "QEMU_GROUPS", ())


class Member:
    """The files of a node: corosync.conf, a key, and certificates."""

    def __init__(self, directory: Path, node: int, key: Key = KEY) -> None:
        self.node, self.pki = NodeId(node), directory / f"{node}/pki"
        self.paths, self.conf = [directory / f"{node}/{key.name}"], directory / f"{node}/corosync.conf"
        keys.install_keys([key], self.paths)
        self.conf.write_bytes(text(5))
        with self.here():
            for each in certificates.ALL:
                certificates.write_tls_files(each, self.paths, [address(node)])

    @contextlib.contextmanager
    def here(self) -> Iterator[None]:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(certificates, "PKI", self.pki)
            yield

    def keyring(self) -> Keyring:
        """Return the keyring as a daemon would load it at startup."""
        return Keyring(self.paths, self.conf, self.node)

    def take(self, step: Step, key: Key = NEW) -> None:
        with self.here():
            self.keyring().perform_rotation_step(Rotation(step, (key,)))

    def objection(self, server: "Member", trusts: Credentials = LIBVIRT, at: str = "") -> str:
        """Connect to a TLS server that has the files of `server`, and answers as libvirt does."""
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=server.pki / trusts.ca)
        context.load_cert_chain(server.pki / LIBVIRT.certificates[0], server.pki / LIBVIRT.keys[0])
        context.verify_mode = ssl.CERT_REQUIRED

        def serve() -> None:
            with context.wrap_socket(listening.accept()[0], server_side=True) as line:
                line.sendall(b"\1")

        with socket.create_server((at or address(server.node), 0)) as listening, ThreadPoolExecutor() as pool, self.here():
            listening.settimeout(60)
            pool.submit(serve)
            return certificates.why_handshake_fails(*listening.getsockname(), timeout_s=60)


def test_nodes_accept_each_other_wherever_a_rotation_is_interrupted(tmp_path: Path) -> None:
    """The rotation is restarted after each interruption.

    A node with the old key is locked out only when the rotation is done.
    """
    one, two, removed = (Member(tmp_path, node) for node in (1, 2, 3))
    steps = list(itertools.product(Step, (one, two)))
    assert removed.objection(one) == ""
    for done in range(1, len(steps) + 1):
        for step, member in steps[:done]:
            member.take(step)
            for client, server in ((one, two), (two, one)):
                assert keys.load_key(client.paths) in server.keyring().valid
                assert client.objection(server) == ""
    assert one.keyring().valid == two.keyring().valid == (NEW.secret,)
    assert "its certificate is not valid here" in one.objection(removed)
    (removed.pki / LIBVIRT.ca).write_bytes((one.pki / LIBVIRT.ca).read_bytes())
    assert removed.objection(one) == "it refuses this node's certificate"


def test_a_certificate_is_for_one_address_and_one_program(tmp_path: Path) -> None:
    one, two = Member(tmp_path, 1), Member(tmp_path, 2)
    assert "mismatch" in one.objection(two, at=address(3))
    assert one.objection(two, trusts=QEMU) == "it refuses this node's certificate"
    assert {(one.pki / name).stat().st_mode & 0o777 for name in LIBVIRT.keys} == {0o600}


def test_certificates_of_an_administrator_are_neither_renewed_nor_removed(tmp_path: Path) -> None:
    one = Member(tmp_path, 1)
    (one.pki / LIBVIRT.ca).write_text("the company's")
    with one.here():
        before = [path.read_bytes() for path in LIBVIRT.paths()]
        for step in Step:
            one.take(step)
        assert certificates.remove_tls_files() == QEMU.paths()
        assert [path.read_bytes() for path in LIBVIRT.paths()] == before


def test_steps_out_of_order_and_a_second_rotation_are_refused(tmp_path: Path) -> None:
    one = Member(tmp_path, 1)
    with pytest.raises(RequestRefused, match="not offered"):
        one.take(Step.SWITCH)
    one.take(Step.OFFER)
    assert keys.make_replacement_keys(one.paths) == (NEW,)
    with pytest.raises(RequestRefused, match="still uses the old key"):
        one.take(Step.RETIRE)
    for step in Step:
        with pytest.raises(RequestRefused, match="another rotation"):
            one.take(step, OTHER)


def test_the_file_that_corosync_reads_is_never_changed(tmp_path: Path) -> None:
    """If the key file in use were changed, this node could not rejoin the ring after a restart of corosync."""
    one, new = Member(tmp_path, 1, Key("authkey", b"o" * 256)), Key("authkey", b"n" * 256)

    def ring_reads(path: Path) -> None:
        one.conf.write_bytes(text(5).replace(b"totem {", f"totem {{\nsecauth: on\nkeyfile: {path}".encode()))

    ring_reads(one.paths[0])
    one.take(Step.OFFER, new)
    with pytest.raises(RequestRefused, match="still has the old key"):
        one.take(Step.SWITCH, new)
    ring_reads(keys.next_key_path(one.paths[0]))
    one.take(Step.SWITCH, new)
    with pytest.raises(RequestRefused, match="still names"):
        one.take(Step.RETIRE, new)


def test_only_a_node_rotates_and_no_machine_joins_meanwhile(tmp_path: Path) -> None:
    two = Member(tmp_path, 2)

    async def scene(asking: Asking) -> None:
        server = PullServer(two.node, (KEY,), two.conf.read_bytes, keyring=two.keyring())
        ((source, port),) = await server.start([address(2)], 0)
        asking.stack.push_async_callback(server.close)

        async def refusal(step: Step | None, token: str = "") -> str:
            wanted = Pull(
                asking.conf, [asking.key], port, source, token, timeout_s=60, rotation=step and Rotation(step, (NEW,))
            )
            return "".join(why for _, why in (await run_in_thread(partial(query_other_nodes, wanted))).failures)

        token = server.tokens.create_token()
        assert "only a node" in await refusal(Step.OFFER, token)
        assert await refusal(Step.OFFER) == ""
        assert "is getting a new key" in await refusal(None, token)
        assert [await refusal(Step.SWITCH), await refusal(Step.RETIRE)] == ["", ""]
        assert "not made with this node's key" in await refusal(None)
        assert "token is not known" in await refusal(None, token)
        asking.port = port
        await asking.pull(source, server.tokens.create_token())
        assert asking.key.read_bytes() == NEW.secret

    Asking(tmp_path).run(scene)
