"""A member cannot sleep: the README's pair with the package, and a kernel that could. The tests share one rack."""

import pytest

from corolistener.host.sleep import DROP_IN
from lab.rack.recipe import Recipe

KINDS = ("suspend", "hibernate", "hybrid-sleep", "suspend-then-hibernate")
LOGIND = "org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager"


@pytest.fixture(scope="module")
def founded(package):
    with Recipe(package) as rack:
        rack.found()
        yield rack


def can_suspend(node):
    """Ask logind. It decides in the same way about a closed lid."""
    return node.sh(f"busctl call {LOGIND} CanSuspend").split() == ["s", '"yes"']


def assert_stays_awake(node):
    since = node.sh("date +%s").strip()
    assert not can_suspend(node)
    assert not node.succeeds(f"busctl call {LOGIND} Suspend b false")
    for kind in KINDS:
        assert not node.succeeds(f"systemctl start {kind}.target")
    said = node.sh(f"journalctl --sync; journalctl --since @{since} -t systemd-sleep; systemctl reset-failed")
    assert said.count("is disabled by configuration") >= len(KINDS), said
    assert "PM: suspend entry" not in node.console()


def test_a_refused_sleep_harms_nothing(founded):
    holder = founded.settle()
    starts = founded.witness.counts.starts
    assert_stays_awake(holder)
    assert holder.sh("corolistener check | grep sleep:").startswith("ok")
    assert founded.settle() is holder
    assert founded.witness.counts.starts == starts
    founded.witness.assert_no_step_back()


def test_from_an_upgrade_until_the_leave_or_the_removal(founded):
    holder = founded.settle()
    other = next(node for node in founded.nodes if node is not holder)
    other.sh(f"rm {DROP_IN}")  # as before the upgrade
    assert can_suspend(other)
    assert other.sh("corolistener check | grep sleep:", check=False).startswith("error")
    other.sh("apt-get install -y --reinstall /root/corolistener_*.deb; corolistener wait --quorate")
    other.sh("systemctl stop corolistener")
    assert_stays_awake(other)
    other.sh("systemctl start corolistener; corolistener wait --quorate; corolistener leave --yes --force")
    assert can_suspend(other)
    other.sh("systemctl start corolistener; corolistener wait --quorate")
    assert not can_suspend(other)
    other.sh("apt-get remove -y corolistener")
    assert can_suspend(other)
