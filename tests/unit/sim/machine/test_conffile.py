"""The virtual disk answers every action on corosync.conf exactly as the real disk does."""

import asyncio
from pathlib import Path
from typing import cast

import pytest

from corolistener.confchange.apply import ConfigAction
from corolistener.confchange.reading import config_id
from corolistener.core.model import edits
from corolistener.core.model.config import ConfigId
from corolistener.core.protocol.actions import InstallConfig, PrepareConfig, ReadConfig, TicketedAction, WithdrawConfig
from corolistener.core.protocol.events import Outcome, Result
from corolistener.effects.config.distribution import ConfigFile
from corolistener.ids import NodeId, Ticket
from corolistener.sim.machine import conffile
from unit.effects.conffiles import NODES, conf
from unit.effects.confstage import Corosync, unjudged

N1, N4 = NodeId(1), NodeId(4)
MEMBERS = (N1, NodeId(2))
T = Ticket(1)
BASE = config_id(conf(5))
NEXT = conf(6, more="# next\n")


def prepare(change: edits.Change, base: ConfigId = BASE) -> PrepareConfig:
    return PrepareConfig(T, base, 6, change, MEMBERS)


CHANGES: list[edits.Change] = [
    edits.PushText(conf(5, more="# pushed\n")),
    edits.PushText(conf(40)),
    edits.PushText(conf(4)),
    edits.PushText(conf(5).replace(b"\tconfig_version: 5\n", b"")),
    edits.PushText(b"totem {\n\tfoo\n}\n"),
    edits.PushText(conf(5, name="other")),
    edits.PushText(conf(5, nodes=NODES[:1])),
    edits.PushText(conf(5, nodes=NODES[1:])),
    edits.PushText(conf(5) + b"#" * 2_000_000),
    edits.AddNode("10.7.0.9"),
    edits.AddNode("10.7.0.9,10.8.0.9", NodeId(9), "nine", 5, True),
    edits.AddNode("10.7.0.1"),
    edits.AddNodes((edits.AddNode("10.7.0.8"), edits.AddNode("10.7.0.9", priority=5))),
    edits.AddNodes((edits.AddNode("10.7.0.9"), edits.AddNode("10.7.0.9"))),
    edits.AddNode("10.7.0.900"),
    edits.AddNode("some.host"),
    edits.AddNode("10.7.0.9", NodeId(2)),
    edits.EditNode(N4, name="four", priority=9, replication=False),
    edits.EditNode(N4, name=""),
    edits.EditNode(N4),
    edits.EditNode(NodeId(7), priority=3),
    edits.RemoveNode(N4),
    edits.RemoveNode(N1),
    edits.RemoveNode(NodeId(7)),
    edits.SetPriorities(((N1, 7), (N4, 70))),
    edits.BumpVersion(),
]
NAMED = [f"{type(change).__name__}-{number}" for number, change in enumerate(CHANGES)]


class Both:
    """One file on a real disk and one on a virtual disk. Only the directory's name differs, by design."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / "corosync.conf"
        self.path.write_bytes(conf(5))
        self.real = ConfigFile(self.path, N1, Corosync(), worse=unjudged)
        self.disk = conffile.Disk(conf(5))

    def carry_out(self, action: TicketedAction) -> Outcome:
        """Return the outcome of both disks. Fails if they differ."""
        real = asyncio.run(self.real.perform(cast(ConfigAction, action)))
        virtual = conffile.execute_action(self.disk, N1, action)
        assert virtual.why == real.why.replace(str(self.path), str(conffile.PATH))
        assert (virtual.result, virtual.cluster, virtual.text) == (real.result, real.cluster, real.text)
        assert self.disk.text == self.path.read_bytes()
        return real


@pytest.fixture
def both(tmp_path: Path) -> Both:
    return Both(tmp_path)


def test_an_edited_file_can_only_be_pushed_itself(both: Both) -> None:
    edited = conf(5, more="# by hand\n")
    both.path.write_bytes(edited)
    both.disk.text = edited
    for change in (edits.PushText(conf(5, more="# other\n")), edits.EditNode(N4, priority=9), edits.BumpVersion()):
        assert "somebody changed it" in both.carry_out(prepare(change)).why
    assert both.carry_out(prepare(edits.PushText(edited))).text == conf(6, more="# by hand\n")


@pytest.mark.parametrize("change", CHANGES, ids=NAMED)
def test_prepare(both: Both, change: edits.Change) -> None:
    assert "somebody changed it" not in both.carry_out(prepare(change)).why


def test_another_base(both: Both) -> None:
    assert both.carry_out(prepare(edits.BumpVersion(), config_id(NEXT))).result is Result.FAILED


def test_install_revert_and_withdraw(both: Both) -> None:
    new = config_id(NEXT)
    assert both.carry_out(ReadConfig(T, BASE)).result is Result.DONE
    assert both.carry_out(ReadConfig(T, new)).result is Result.FAILED
    assert both.carry_out(InstallConfig(T, new, NEXT)).result is Result.DONE
    assert both.carry_out(InstallConfig(T, new, NEXT)).result is Result.DONE
    assert both.carry_out(InstallConfig(T, new, NEXT + b"#")).result is Result.FAILED
    assert both.carry_out(InstallConfig(T, BASE, conf(5))).result is Result.FAILED
    assert both.carry_out(PrepareConfig(T, new, 7, edits.RevertTo(5), MEMBERS)).result is Result.DONE
    assert both.carry_out(WithdrawConfig(T, BASE, new)).result is Result.DONE
    assert both.carry_out(WithdrawConfig(T, new, BASE)).result is Result.DONE
    assert both.disk.text == conf(5)
