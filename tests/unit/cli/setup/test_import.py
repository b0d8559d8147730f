"""Tests the files that `import` changes, the cases that it rejects, and the subsequent `join` on the other nodes."""

import base64
import io
import socket
from pathlib import Path
from typing import Any

import pytest

from corolistener.cli.setup import import_
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.host import other_managers
from unit.cli.conftest import Type
from unit.cli.fresh import contents, own_address, prepare, status
from unit.daemon.serving import Told

from .test_join import AUTHKEY, MEMBER, Member, member

__all__ = ["member"]


@pytest.fixture(autouse=True)
def running(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Set up a machine with a hand-written corosync.conf for two nodes."""
    prepare(root, monkeypatch)
    monkeypatch.setattr(other_managers, "PROXMOX", root / "resources.cfg")
    monkeypatch.setattr(import_, "PROXMOX", root / "pve.conf")
    (root / "corosync.conf").write_bytes(by_hand())


def by_hand(other: str = "10.255.255.253") -> bytes:
    nodes = "".join(f"\tnode {{\n\t\tring0_addr: {a}\n\t\tnodeid: {n}\n\t}}\n" for a, n in ((own_address(), 1), (other, 2)))
    quorum = "quorum {\n\tprovider: corosync_votequorum\n\tlast_man_standing: 1\n}\n"
    return f"totem {{\n\tversion: 2\n\tcluster_name: VMmanager\n}}\n{quorum}nodelist {{\n{nodes}}}\n".encode()


def test_a_dry_run_shows_everything_and_changes_nothing(typed: Type, root: Path) -> None:
    before = contents(root)
    got = typed("import", "--dry-run")
    assert (got.status, got.err) == (0, "")
    for words in (
        f"keep {root}/corolistener.toml",
        f"make the key {root}/key",
        f"when corolistener runs on all 2 nodes, change {root}/corosync.conf",
        "remove quorum.last_man_standing: 1",
        f"add name: {socket.gethostname()} to node 1",
        "add prio: 100 to node 1, 99 to node 2",
        "add totem.config_version",
    ):
        assert words in got.out
    assert contents(root) == before


def test_the_file_is_changed_when_the_daemons_of_all_nodes_run(typed: Type, root: Path, daemon: Told) -> None:
    """The local daemon is already running, as it would be after an earlier `import` timed out."""
    pushed = list[bytes]()

    async def answer(verb: str, args: dict[str, Any], *_: object) -> dict[str, Any]:
        assert verb == "config-push"
        pushed.append(base64.b64decode(args["text"]))
        return {"version": 1, "stored": 2, "of": 2, "probation_ms": 30000}

    daemon.reply, daemon.answer = status(1, 2), answer
    (root / "pve.conf").touch()
    got = typed("import")
    assert got.status == 0
    assert "corolistener runs on all 2 nodes; master is n2" in got.out
    assert f"copy {root}/corosync.conf to {root}/pve.conf" in got.err
    facts = read_facts(parse(pushed[0]))
    assert (facts.last_man_standing, [node.prio for node in facts.nodes]) == (False, [100, 99])
    assert not (root / "key").exists(), "only an import that starts the daemon writes files"


def test_the_others_are_told_how_to_follow(typed: Type, root: Path, daemon: Told) -> None:
    async def token(verb: str, args: dict[str, Any], *_: object) -> dict[str, Any]:
        return {"token": "abcd", "from": "10.0.0.1"}

    alone = status(1, 2)
    alone["nodes"][1]["member"] = False
    daemon.reply, daemon.answer = alone, token
    got = typed("import", "--timeout", "0")
    assert got.status == 3
    assert "  corolistener join 10.0.0.1\n" in got.out
    assert "corolistener does not run yet on n2" in got.out
    assert "run `corolistener import` again to continue" in got.err


def test_what_was_written_is_undone_if_a_step_fails(typed: Type, root: Path) -> None:
    """The key's directory is world-writable, so the daemon would reject the key."""
    settings, shared = root / "corolistener.toml", root / "shared"
    shared.mkdir()
    shared.chmod(0o777)
    settings.write_text(settings.read_text().replace(f"{root}/key", f"{shared}/key"))
    before = contents(root)
    got = typed("import")
    assert got.status == 78
    assert f"wrote {shared}/key" in got.out
    assert "this machine is as it was before" in got.err
    assert contents(root) == before


def test_what_would_harm_is_refused(typed: Type, root: Path) -> None:
    settings, conf = root / "corolistener.toml", root / "corosync.conf"
    (root / "resources.cfg").write_text("vm: 100\n")
    assert "Proxmox's ha-manager also manages VMs (100)" in typed("import").err
    (root / "resources.cfg").unlink()

    text = settings.read_text()
    settings.write_text(f'{text}[vms]\nuri = "qemu:///system"\n')
    assert "VMs here would be suspended until corolistener runs on most nodes" in typed("import").err
    settings.write_text(text)

    conf.write_bytes(by_hand().replace(own_address().encode(), b"10.255.255.254"))
    assert "no address of this machine is in the nodelist" in typed("import").err
    conf.unlink()
    assert "`corolistener init` makes a new one" in typed("import").err


def test_an_address_that_pacemaker_holds_is_named(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The test process stands in for the running Pacemaker daemon."""
    monkeypatch.setattr(other_managers, "PACEMAKER", root / "cib.xml")
    monkeypatch.setattr(other_managers, "DAEMON", Path("/proc/self/comm").read_text().strip())
    given = '<instance_attributes><nvpair name="ip" value="192.0.2.10"/></instance_attributes>'
    (root / "cib.xml").write_text(f'<cib><primitive id="vip" type="IPaddr2">{given}</primitive></cib>')
    got = typed("import", "--dry-run")
    assert got.status == 0
    assert "Pacemaker holds 192.0.2.10 and will keep it: delete its resource vip" in got.err


def test_a_join_that_was_killed_before_the_key_is_no_import(
    typed: Type, root: Path, member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The machine has the cluster's corosync.conf, but corosync still runs the distribution's file."""
    (root / "corosync.conf").write_bytes(by_hand(MEMBER))
    assert "started corolistener" in typed("join", MEMBER, "--dry-run").out
    (root / "setup.unfinished").touch()
    assert "started corosync and corolistener" in typed("join", MEMBER, "--dry-run").out
    monkeypatch.setattr("corolistener.cli.setup.steps.may_corosync_run_cluster", lambda name: True)
    assert "started corolistener" in typed("join", MEMBER, "--dry-run").out, "a stale mark restarts no member's corosync"


def test_another_node_follows_with_join(
    typed: Type, root: Path, member: Member, daemon: Told, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The joining node fetches the key and the settings. Its corosync.conf already matches the member's and is kept."""
    member.text = by_hand(MEMBER)
    (root / "corosync.conf").write_bytes(member.text)
    member.why = "a machine that is in the nodelist needs no admission"
    daemon.reply = status(1, 2)
    got = typed("join", MEMBER)
    assert (got.status, got.err) == (0, "")
    assert "corolistener runs on 2 of 2 nodes" in got.out
    assert (root / "authkey").read_bytes() == AUTHKEY.secret
    assert (root / "corolistener.toml").read_bytes() == member.settings
    assert (root / "corosync.conf").read_bytes() == member.text
    assert not (root / "corosync.conf.0").exists()

    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    again = typed("join", MEMBER)
    assert "no file is changed" in again.out
