"""A member cannot sleep, although its kernel could. test_rolling_upgrade.py shows that a host of the former release can."""

from corolistener.host.sleep import DROP_IN
from lab.rack.nfs_story import Before

KINDS = ("suspend", "hibernate", "hybrid-sleep", "suspend-then-hibernate")
LOGIND = "org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager"


def can_suspend(node):
    """Ask logind. It decides in the same way about a closed lid."""
    return node.sh(f"busctl call {LOGIND} CanSuspend").split() == ["s", '"yes"']


def test_a_refused_sleep_harms_nothing(recipe):
    before = Before(recipe)
    host = before.holder
    host.sh(f"mv {DROP_IN} /root/drop-in")
    assert can_suspend(host)
    host.sh(f"mv /root/drop-in {DROP_IN}")

    assert not can_suspend(host)
    assert not host.succeeds(f"busctl call {LOGIND} Suspend b false")
    for kind in KINDS:
        assert not host.succeeds(f"systemctl start {kind}.target")
    said = host.sh(f"journalctl --sync; journalctl --since @{before.at:.3f} -t systemd-sleep; systemctl reset-failed")
    assert said.count("is disabled by configuration") >= len(KINDS), said
    assert "PM: suspend entry" not in host.console()
    before.assert_unharmed()
