"""The limit `parallel_starts`, on a simulated node."""

from dataclasses import replace

from scenarios.test_hold import Site


def test_a_raised_limit_starts_the_waiting_vms_at_once():
    site = Site(options="agents parallel=1")
    site.play("vm create a b on n3 nodes=n2,n3", "advance 3s", "hang n2 vm-start", "kill n3", "advance 10s")
    assert len([line for line in site.told if line.startswith("n2 StartVm")]) == 1
    site.told.clear()
    site.world.reconfigure_daemon(2, vms=replace(site.world.daemons[2].config.vms, parallel_starts=4))
    site.play("advance 1ms")
    assert [line for line in site.told if line.startswith("n2 StartVm(b")]
