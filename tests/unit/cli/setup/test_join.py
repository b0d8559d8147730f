"""`join`: with a real member that answers on the loopback device."""

import asyncio
import io
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from corolistener.cli.setup import steps
from corolistener.effects.peer.pull_server import PullServer
from corolistener.errors import RequestRefused
from corolistener.ids import NodeId
from corolistener.wire import pull as wire
from unit.cli.conftest import Type
from unit.cli.fresh import DISTRIBUTIONS, contents, own_address, prepare, status
from unit.daemon.serving import Told

MEMBER = "127.0.0.2"
AUTHKEY = wire.Key("authkey", b"c" * 256)


class Member:
    """A member of the cluster. `settings`: the text of its settings file. `earlier`: files that it serves first."""

    def __init__(self, root: Path) -> None:
        node = "\tnode {{\n\t\tring0_addr: {}\n\t\tnodeid: {}\n\t\tname: {}\n\t}}\n"
        nodes = node.format("10.255.255.254", 2, "two") + node.format(own_address(), 3, "three")
        totem = "totem {\n\tversion: 2\n\tcluster_name: VMmanager\n\tconfig_version: 4\n}\n"
        self.text = f"{totem}nodelist {{\n{nodes}}}\n".encode()
        self.earlier = list[bytes]()
        self.server = PullServer(
            NodeId(2), (AUTHKEY,), lambda: self.earlier.pop() if self.earlier else self.text, lambda: self.settings
        )
        self.server.admit, self.server.dismiss = self.admit, self.dismiss
        self.why, self.keeps = "", ""
        self.dismissed = list[tuple[int, bool]]()
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever)
        self.thread.start()
        [(_, port)] = asyncio.run_coroutine_threadsafe(self.server.start([MEMBER], 0), self.loop).result(30)
        file = root / "corolistener.toml"
        file.write_text(file.read_text().replace("[cluster]", f"[cluster]\npull_port = {port}"))
        self.settings = file.read_bytes() + b"# from the member\n"

    async def admit(self, newcomer: wire.Newcomer, adds: bool) -> None:
        if self.why:
            raise RequestRefused("unfit", self.why)

    async def dismiss(self, node: NodeId, added: bool) -> None:
        if self.keeps:
            raise RequestRefused("kept", self.keeps)
        self.dismissed.append((node, added))

    def close(self) -> None:
        asyncio.run_coroutine_threadsafe(self.server.close(), self.loop).result(30)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join(30)
        self.loop.close()


@pytest.fixture
def member(root: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    """Start a cluster member, and prepare an unconfigured machine that reads the member's join token from stdin."""
    prepare(root, monkeypatch)
    found = Member(root)
    monkeypatch.setattr("sys.stdin", io.StringIO(found.server.tokens.create_token(adds=2) + "\n"))
    yield found
    found.close()


def test_a_fresh_machine_joins(typed: Type, root: Path, member: Member, daemon: Told) -> None:
    daemon.reply = status(3, 2)
    got = typed("join", MEMBER)
    assert (got.status, got.err) == (0, "")
    assert "of cluster VMmanager with equal settings: n3, n2; master is n2\n`corolistener check` finds" in got.out
    assert (root / "corosync.conf").read_bytes() == member.text
    assert (root / "authkey").read_bytes() == AUTHKEY.secret
    assert (root / "corolistener.toml").read_bytes() == member.settings
    assert (root / "corosync.conf.0").read_bytes() == DISTRIBUTIONS

    before = contents(root)
    again = typed("join", "10.255.255.254")
    assert (again.status, "no file is changed" in again.out) == (0, True)
    daemon.reply = status(3, master=3)
    assert typed("join", "10.255.255.254", "--timeout", "1").status == 0, "the survivor of a pair waits for nobody"
    elsewhere = typed("join", "10.255.255.253")
    assert (elsewhere.status, "is in cluster VMmanager already" in elsewhere.err) == (1, True)
    assert "--forget" not in elsewhere.err
    assert contents(root) == before


def test_a_dry_run_asks_for_no_token(typed: Type, root: Path, member: Member) -> None:
    before = contents(root)
    got = typed("join", MEMBER, "--dry-run")
    assert (got.status, got.err) == (0, "")
    assert f"from {MEMBER}" in got.out
    assert contents(root) == before
    assert member.server.counts.answered == 0


@pytest.mark.parametrize("keeps", ["", "node 3 was in the nodelist before, and stays there"])
def test_everything_is_undone_if_a_later_step_fails(typed: Type, root: Path, member: Member, keeps: str) -> None:
    """The join fails because the cluster's settings require the libvirt hook, but libvirt is not installed."""
    (root / "libvirt").rmdir()
    member.keeps = keeps
    member.settings += b'[vms]\nuri = "qemu:///system"\n'
    before = contents(root)
    got = typed("join", MEMBER)
    assert got.status == 1
    assert f"wrote {root}/authkey" in got.out
    assert "libvirt is not installed here" in got.err
    assert "this machine is as it was before" in got.err
    assert ("this machine is removed from the nodelist again" in got.out) == (not keeps)
    assert (f"({MEMBER}: {keeps}): run `join` again, or `corolistener node remove three` on a member" in got.err) == bool(keeps)
    assert member.dismissed == ([] if keeps else [(3, True)])
    assert contents(root) == before


def test_a_refusal_says_what_to_do_and_changes_nothing(typed: Type, root: Path, member: Member) -> None:
    member.why = "its clock is 99 s behind this node's: synchronise both (NTP)"
    before = contents(root)
    got = typed("join", MEMBER)
    assert got.status == 1
    assert f"{MEMBER} refuses: its clock is 99 s behind" in got.err
    assert contents(root) == before


def test_nobody_answers(typed: Type, root: Path, member: Member) -> None:
    got = typed("join", "127.0.0.3")
    assert got.status == 1
    assert "Connection refused; is corolistener running there, and is TCP port" in got.err


def test_a_token_that_is_none_and_an_address_of_another_machine(
    typed: Type, member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "this machine does not have '10.255.255.254'" in typed("join", MEMBER, "--address", "10.255.255.254").err
    monkeypatch.setattr("sys.stdin", io.StringIO("abcd\n"))
    assert "this is no join token" in typed("join", MEMBER).err


def test_the_wait_ends_only_when_everything_is_right() -> None:
    """`join` keeps waiting in each intermediate state that a joining node passes through."""
    differs = {"node": 2, "setting": "fencing.grace_ms", "here": "1", "there": "2"}
    for seen, words in (
        (status(1, cluster="debian"), "an earlier corosync.conf"),
        (status(3, 2, quorate=False), "has no quorum yet"),
        (status(3), "no other node is a member yet"),
        (status(3, 2, master=None), "no master yet"),
        (status(3, 2, differences=[differs]), "fencing.grace_ms is 2 on n2, and 1 here"),
    ):
        found = steps.startup_progress(seen, "VMmanager", 3, others=True)
        assert found.status is None
        assert words in found.line
    upgrading = status(3, 2, differences=[{**differs, "setting": "version"}])
    assert steps.startup_progress(upgrading, "VMmanager", 3, others=True).status == 0


def test_a_machine_that_was_dropped_from_the_nodelist_does_not_wait(typed: Type, member: Member, daemon: Told) -> None:
    daemon.reply = status(3, quorate=False)
    dropped = member.text.replace(b"version: 4", b"version: 5").replace(own_address().encode(), b"10.255.255.253")
    member.earlier, member.text = [member.text], dropped
    got = typed("join", MEMBER)
    assert got.status == 1
    assert f"`corolistener node add {own_address()} --id 3` on a member" in got.err
