"""`node edit --address` and other commands that edit corosync.conf, against a daemon that checks versions like the master."""

import base64
import hashlib
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from corolistener.cli.common import tls
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.rewrite import with_arbiter, with_priorities, with_version
from corolistener.coroconf.tree import parse
from corolistener.effects.keys import certificates, keys
from corolistener.errors import RequestRefused
from corolistener.host.hypervisor import libvirt_conf, migration_host
from corolistener.ids import NodeId
from unit.cli.conftest import Type
from unit.cli.fresh import prepare, status
from unit.daemon.serving import Told

SEED = (Path(__file__).parents[2] / "coroconf/seed.conf").read_bytes()
OLD, NEW = "172.31.223.48", "172.31.223.99"


class Master:
    """Accepts pushed files. Before the pushes with a number in `overtaken`, a takeover swaps the priorities."""

    def __init__(self, root: Path, daemon: Told, *overtaken: int) -> None:
        self.file, self.daemon, self.overtaken, self.pushes = root / "corosync.conf", daemon, overtaken, 0
        daemon.answer, self.change = self.answer, lambda text: with_priorities(text, {2: 100, 4: 99})
        self.store(SEED, 1)

    def store(self, text: bytes, version: int) -> None:
        self.version, text = version, with_version(text, version)
        self.file.write_bytes(text)
        self.daemon.reply = status(2, 4, 8, file={"version": version, "sha256": hashlib.sha256(text).hexdigest()})
        self.daemon.reply["nodes"][2] |= {"status": "left", "member": False}

    async def answer(self, verb: str, args: dict[str, Any], *_: object) -> dict[str, Any]:
        assert verb == "config-push"
        self.pushes += 1
        if self.pushes in self.overtaken:
            self.store(self.change(self.file.read_bytes()), self.version + 1)
        text = base64.b64decode(args["text"])
        if read_facts(parse(text)).config_version < self.version:
            raise RequestRefused("refused", "pushed file:8: the version is older")
        self.store(text, self.version + 1)
        return {"version": self.version}


def test_a_takeover_that_comes_first_is_kept(typed: Type, root: Path, daemon: Told) -> None:
    master = Master(root, daemon, 1)
    got = typed("node", "edit", "8", "--address", NEW)
    assert (got.status, got.err) == (0, "")
    swapped = with_priorities(SEED, {2: 100, 4: 99})
    assert master.file.read_bytes() == with_version(swapped.replace(OLD.encode(), NEW.encode()), 4)


def test_the_arbiter_of_the_two_nodes_that_are_left_stays(typed: Type, root: Path, daemon: Told) -> None:
    master = Master(root, daemon, 2)
    master.change = lambda text: with_arbiter(text, True)
    got = typed("node", "edit", "8", "--address", NEW)
    facts = read_facts(parse(master.file.read_bytes()))
    assert (got.status, got.err, facts.arbiter, facts.node(8).addresses) == (0, "", True, (NEW,))


def test_a_node_that_is_not_added_again_can_be_restored(typed: Type, root: Path, daemon: Told) -> None:
    Master(root, daemon, 2)
    got = typed("node", "edit", "8", "--address", NEW)
    assert got.status == 1
    assert "`corolistener config revert 1`" in got.err
    assert "pushed file" not in got.err


def test_an_edit_that_is_not_in_force_is_not_pushed_along(typed: Type, root: Path, daemon: Told) -> None:
    master = Master(root, daemon)
    master.file.write_bytes(master.file.read_bytes() + b"# by hand\n")
    assert "`corolistener config diff`" in typed("node", "edit", "8", "--address", NEW).err
    assert master.pushes == 0


def test_the_certificates_follow_the_address(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    prepare(root, monkeypatch)
    keys.generate_key(root / "key")
    certificates.write_tls_files(certificates.LIBVIRT, [root / "key"], [OLD])
    file = certificates.PKI / certificates.LIBVIRT.certificates[0]
    first = file.read_bytes()
    migration_host.update(OLD)
    moved = SEED.replace(OLD.encode(), NEW.encode())
    tls.renew_for_new_addresses([root / "key"], NodeId(4), SEED, moved)
    assert file.read_bytes() == first
    tls.renew_for_new_addresses([root / "key"], NodeId(8), SEED, moved)
    names = x509.load_pem_x509_certificate(file.read_bytes()).extensions.get_extension_for_class(x509.SubjectAlternativeName)
    assert [str(each.value) for each in names.value] == [NEW]
    assert certificates.managed_credentials() == [certificates.LIBVIRT]
    assert libvirt_conf.read_string(migration_host.CONF, "migration_host") == NEW
