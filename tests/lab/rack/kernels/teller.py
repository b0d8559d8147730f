"""Plays the commands of a story on real mirrors."""

from functools import partial
from unittest import mock

from corolistener.sim.runs.script import Teller
from corolistener.sim.world import vms
from lab.rack.kernels.mirrors import RealMirrors


class RealTeller(Teller):
    """Only the guests judge. The simulator's checkers count on the times of its own DRBD.

    With `patient`, a step takes no simulated time, so that a slow kernel does not change the course of a story.
    """

    def __init__(self, pair, patient):
        super().__init__()
        self.pair = pair
        self.patient = patient
        pair.renew()

    def do_vms(self, *words):
        with mock.patch.object(vms, "Mirrors", partial(RealMirrors, self.pair, self.patient)):
            super().do_vms(*words)
        self.w.checker.rules.clear()

    def do_fault(self, fault, name, *words):
        super().do_fault(fault, name, *words)
        if fault == "mirror-wiped":
            self.pair.kernels[self._parse_node(name)].replace_disk()

    def do_mirrors(self):
        self.vm_world.mirrors.read_disks()
        super().do_mirrors()

    def do_bad_sector(self, name, mirror, place):
        self.vm_world.mirrors.spoil(self._parse_node(name), mirror, int(place))

    def do_sectors_work(self, name):
        self.vm_world.mirrors.mend_sectors(self._parse_node(name))
