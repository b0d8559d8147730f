"""The README's pair with the package and default settings, and a guest whose shutdown is slow, as with updates."""

import time

from lab.rack.test_commands import said
from lab.rack.test_ups import SlowGuestRecipe

SHUTDOWN_S = 75
"""Longer than the 60 s after which 0.8.0 cut the power."""


def test_a_guest_that_installs_updates_keeps_its_power(package):
    with SlowGuestRecipe(package, SHUTDOWN_S) as rack:
        rack.found()
        n1, n2 = rack.nodes
        starts = rack.witness.counts.starts
        began = time.monotonic()
        assert said(n2, "vm restart web").endswith("web runs on n1")
        assert time.monotonic() - began > SHUTDOWN_S - 5
        rack.wait_for(lambda: rack.witness.counts.starts > starts, "the guest boots again")
        rack.writes()

        n1.sh("corolistener settings set vms.shutdown_timeout_s=10")
        failed = said(n2, "vm stop web")
        assert failed.endswith("status 1")
        assert "`corolistener vm stop --force web`" in failed
        assert n1.sh("virsh domstate web") == "running"
        rack.wait_for(lambda: " off " in n2.sh("corolistener vm list"), "the guest ends late, and stays off")
        assert n1.sh("grep -c 'reason=shutdown' /var/log/libvirt/qemu/web.log") == "2"
        assert not n1.succeeds("grep reason=destroyed /var/log/libvirt/qemu/web.log")
        assert rack.witness.counts.starts == starts + 1
        rack.witness.assert_no_step_back()
