"""The README's cluster with a host that runs the last release."""

import subprocess
import time

from lab.machine import CHECKOUT
from lab.rack.computer import RING
from lab.rack.recipe import MixedRecipe
from lab.rack.test_isolation import Before, cable_returns


def takes_over(rack):
    rack.await_short_watchdogs()
    rack.wait_for(lambda: rack.ask("status")["arbiter"]["state"] == "ready", "the arbiter is ready")
    before = Before(rack)
    before.holder.cut(RING)
    before.await_log("isolated", before.holder)
    before.await_boot_of_guest()
    cable_returns(rack, before)
    rack.witness.assert_no_step_back()


def is_upgraded(rack):
    old = rack.nodes[1]
    began = time.time()
    subprocess.run(["cp", "-aT", "--remove-destination", "product", "product-n2"], cwd=rack.lab.directory, check=True)
    old.sh(f"""
        echo 3 >/proc/sys/vm/drop_caches
        cd {CHECKOUT}/conf
        cp -r corolistener.service corolistener-keeper.service *.service.d /etc/systemd/system
        systemctl daemon-reload
        touch /run/corolistener/keeper.outdated
        systemctl restart corolistener
        corolistener hooks restore-libvirt
        virsh list  # the new libvirtd answers only when it has examined QEMU
    """)
    rack.await_short_watchdogs()
    rack.wait_for(
        lambda: all(node.ask("status").get("hold") == "ready" for node in rack.nodes), "the keepers confirm both holds"
    )
    assert rack.alarms(began) == []


def test_an_earlier_release_joins_takes_over_from_an_isolated_host_and_is_upgraded():
    with MixedRecipe() as rack:
        rack.found()
        takes_over(rack)
        is_upgraded(rack)
