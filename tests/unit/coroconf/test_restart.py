"""Tests the detection of settings that take effect only after a corosync restart (coroconf/restart)."""

import pytest

from corolistener.coroconf import restart
from corolistener.coroconf.tree import parse

BASE = b"totem {\n version: 2\n interface {\n  linknumber: 0\n }\n}\nquorum {\n provider: corosync_votequorum\n}\n"


@pytest.mark.parametrize(
    ("old", "new", "changed"),
    [
        (b"version: 2", b"version: 2\n transport: udpu", ["totem.transport"]),
        (b"version: 2", b"version: 2\n transport: knet", []),
        (b"version: 2", b"version: 2\n token: 5000", []),
        (b"version: 2", b"version: 2\n link_mode: active", ["totem.link_mode"]),
        (b"version: 2", b"version: 2\n link_mode: passive", []),
        (b"linknumber: 0", b"linknumber: 0\n mcastport: 5555", ["totem.interface.mcastport"]),
        (b"linknumber: 0", b"linknumber: 0\n knet_transport: sctp", ["totem.interface.knet_transport"]),
        (b"linknumber: 0", b"linknumber: 0\n knet_transport: udp\n mcastaddr: 239.1.1.1", []),
        (b"0\n }", b"0\n mcastaddr: 239.1.1.1\n }\n transport: udp", ["totem.transport", "totem.interface.mcastaddr"]),
        (b"votequorum", b"votequorum\n last_man_standing: 1", ["quorum.last_man_standing"]),
    ],
)
def test_what_waits_for_a_restart(old: bytes, new: bytes, changed: list[str]) -> None:
    assert restart.changed(parse(BASE), parse(BASE.replace(old, new))) == changed


def test_a_running_corosync_is_compared_with_the_file() -> None:
    file = parse(BASE.replace(b"version: 2", b"version: 2\n netmtu: 1400\n transport: udpu"))
    assert restart.outdated(file, {"totem.version": 2}) == ["totem.transport", "totem.netmtu"]
    assert restart.outdated(file, {"totem.netmtu": 1400, "totem.transport": "udpu"}) == []


def test_the_advice_says_whether_nodes_may_be_restarted_one_by_one() -> None:
    assert restart.advice(["totem.netmtu"]).endswith("on every node, one after the other")
    assert "all VMs pause" in restart.advice(["totem.netmtu", "totem.transport"])
