"""Random faults and commands for a mirrored pair. The seed fixes them and their times, but not how DRBD's races end.

The guests judge by what they have written and read. They excuse only the writes that an operator's `discard` or `repair`
gives up.
"""

from random import Random

from corolistener.core.model import mirrors
from corolistener.core.model.mirrors import MirrorStage
from corolistener.sim.checkers.rule import Violated
from corolistener.sim.checkers.vms.mirrors import why_unsettled
from corolistener.sim.faults.mirrors import repair_copies_as_operator
from lab.rack.kernels.pair import OFFSETS
from lab.rack.kernels.teller import RealTeller

PAIR = "nodes 2 device=1 lease_ms=7130 no-cloud keep"
"""The lease is that of the README's recipe."""
NAMES = ("web", "db")
ROUNDS = 3
"""Each ends with repairs, because further faults can do little to a mirror that is frozen."""
EVENTS_MOST = 6
PAUSES_S = (0, 1, 3, 8, 8, 8, 25)
"""The longest outlasts a failover."""
HEALING_PAUSES_S = (1, 10, 10)
"""DRBD connects again within the longer one."""
FAULTS = ("port-down", "power-off", "mirror-disk-fails", "mirror-idle", "daemon-killed")
"""A fault that lasts already is ended instead."""
KINDS = (*FAULTS, "cables", "dies-alone", "bad-sector", "move", "repair", "discard", "grow", "renew")
UPKEEP = ("offline", "verify", "mirror-bad-sector", "mirror-drops-frames", "mirror-held-open")
UPKEEP_FROM = 1000
"""From this seed on, a run also has two of these kinds, and moves."""
KINDS_IN_A_RUN = 4
"""Besides the cut of DRBD's link. With few kinds, each meets the others often."""
LAST_FAULTS = ("", "mirror-cut", "", "mirror-disk-fails")
"""Half of the runs end by making a mirror anew during a fault."""
ENDS = 0.25
"""The share of the events that end a fault."""
AT_HOME = 0.7
"""The share of the events that hit the host of the VM."""


def play_seed(pair, seed):
    """Raise Violated if a guest misses a write, and AssertionError if a guest stays stuck or a kernel crashes."""
    teller = RealTeller(pair, patient=False)
    crashes = pair.crashes()
    run = Run(teller, seed)
    run.play()
    guests = list(teller.vm_world.mirrors.real_guests.values())
    reads = [each.reads for each in guests]
    run.say("advance 5s")
    assert len(guests) == len(run.names), "a mirror has no guest"
    assert all(each.reads > before for each, before in zip(guests, reads, strict=True)), "a guest is stuck"
    assert pair.crashes() == crashes, f"a kernel has crashed: {pair.crashes()[len(crashes) :]}"
    print("acknowledged writes:", sum(each.acknowledged.bit_count() for each in teller.vm_world.mirrors.resources.values()))


class Run:
    """A user keeps one VM on each mirror."""

    def __init__(self, teller, seed):
        self.teller = teller
        self.dice = Random(seed)
        self.names = NAMES[: self.dice.choice((1, 1, 2))]
        self.kinds = ("mirror-cut", *self.dice.sample(KINDS, KINDS_IN_A_RUN))
        if seed >= UPKEEP_FROM:
            self.kinds = (*self.kinds[:-2], "move", *self.dice.sample(UPKEEP, 2) * 2)
        self.last_fault = LAST_FAULTS[seed % len(LAST_FAULTS)]
        self.ends_unattended = seed % 3 == 1
        self.lasting = []
        self.vms = {}
        self.made = 0
        self.unwanted = {}

    def say(self, *commands):
        for command in commands:
            lines = [line for line in self.teller.play([command]) if line != "(nothing)"]
            if lines or not command.startswith("advance"):
                print(f"{self.teller.w.heap.now / 1000:6.1f} > {command}", *lines, sep="\n         ")

    def play(self):
        """Raises Violated."""
        link = self.dice.choice(("", "mirror-link"))
        resync = self.dice.choice(("3s", "12s"))
        self.say(PAIR, f"vms mirrors isolation=10s resync={resync} {link}", "boot", "settle")
        self._provide()
        for _ in range(ROUNDS):
            self._round()
        if self.last_fault:
            self._renew_during(self.last_fault)
        self._fail_over()
        self.say("settle-for-good", "mirrors", "show vms")

    def _round(self):
        for _ in range(self.dice.randint(1, EVENTS_MOST)):
            if self.lasting and self.dice.random() < ENDS:
                self._end()
            else:
                self._event()
            self._pause()
        for end in sorted(self.lasting, key=lambda each: "disk-fails" in each):  # a disk takes longest to mend
            self.say(end)
            self._wait(self.dice.choice(HEALING_PAUSES_S))
        self.lasting.clear()
        self.say("mirrors", "heal-everything")
        self._provide()

    def _renew_during(self, fault):
        """What a mirror leaves to its successor may last only until the next fault."""
        name = self.names[0]
        self._begin(fault, self._node(name, at_home=False))
        self._wait(10)
        self.unwanted[name] = self._row(name)
        self._wait(12)
        self._end()
        self._provide()

    def _fail_over(self):
        """A fault may have left something behind that only a failover shows."""
        self._wait(8)
        home = self._node(self.names[0], at_home=True)
        if self.ends_unattended:
            self._begin("daemon-killed", home)
            self._begin("mirror-cut", "n1")
            self._wait(10)
        self._pull_cables(home)
        self._wait(35)
        while self.lasting:
            self._end()
        self.say("heal-everything")

    def _pull_cables(self, node):
        self._begin("mirror-cut", "n1")
        self._begin("port-down", node)

    def _pause(self):
        self._wait(self.dice.choice(PAUSES_S))
        self.say("mirrors")

    def _end(self):
        """Older faults tend to end first."""
        self.say(self.lasting.pop(int(self.dice.random() ** 2 * len(self.lasting))))

    def _event(self):
        kind = self.dice.choice(self.kinds)
        name = self.dice.choice(self.names)
        node = self._node(name, at_home=self.dice.random() < AT_HOME)
        place = self.dice.randrange(len(OFFSETS))
        if kind == "mirror-cut":
            self._toggle(kind, "n1")
        elif kind in FAULTS or kind.startswith("mirror-"):
            self._toggle(kind, node)
        elif kind == "cables":
            self._pull_cables(node)
        elif kind == "dies-alone":
            self._begin("mirror-cut", "n1")
            self._wait(8)
            self._begin("mirror-idle", node)
            self._wait(6)  # DRBD stores its metadata within 5 s of a change, and would notice the dead disk
            self._begin("mirror-disk-fails", node)
        elif kind == "bad-sector":
            self._spoil(node, name, place)
        elif kind == "renew":
            self.unwanted[name] = self._row(name)
        elif self._row(name) is not None:
            self._command(kind, node, name)

    def _node(self, name, at_home):
        placed = self.teller.vm_world.newest().placements.get(self.vms.get(name))
        home = placed.node if placed else 1
        return f"n{home if at_home else 3 - home}"

    def _begin(self, fault, node):
        if f"fault-ends {fault} {node}" not in self.lasting:
            self._toggle(fault, node)

    def _toggle(self, fault, node):
        end = f"fault-ends {fault} {node}"
        if end in self.lasting:
            self.lasting.remove(end)
            self.say(end)
        else:
            self.lasting.append(end)
            self.say(f"fault {fault} {node}")

    def _spoil(self, node, name, place):
        self.say(f"bad-sector {node} {name} {place}")
        self.lasting.append(f"sectors-work {node}")

    def _command(self, kind, node, name):
        at = self._working_node()
        if kind == "move" and name in self.vms:
            self.say(f"order {at} move {self.vms[name]}")
        elif kind == "discard":
            self.say(f"mirror {at} discard {name} of={node}")
        elif kind == "grow":
            self.say(f"mirror {at} grow {name} size={(self._row(name).size >> 30) + 1}G")
        elif kind == "offline":
            self.say(f"mirror {at} offline {name} of=n{self._row(name).peer_of(self._row(name).home)}")
        elif kind in ("repair", "verify"):
            self.say(f"mirror {at} {kind} {name}")

    # -- the user

    def _row(self, name):
        return mirrors.row_of(self.teller.vm_world.newest(), name)

    def _working_node(self):
        return f"n{min(self.teller.w.daemons, default=1)}"

    def _wait(self, seconds):
        for _ in range(seconds):
            self.say("advance 1s")
            for name in self.names:
                self._tend(name)

    def _provide(self):
        """Repair the mirrors until each is whole, and has a VM."""
        for _ in range(120):
            why = why_unsettled(self.teller.vm_world, self.teller.pair.kernels)
            if not why and not self.unwanted and len(self.vms) == len(self.names):
                self._wait(3)
                return
            if not self.teller.vm_world.mirrors.is_busy():  # another repair would begin a blank copy again
                repair_copies_as_operator(self.teller.w)
            self._wait(2)
        raise Violated(why or f"only these mirrors have got a VM: {self.vms}")

    def _tend(self, name):
        row = self._row(name)
        at = self._working_node()
        if name in self.unwanted and row is not None and self.unwanted[name] is not None and row.id == self.unwanted[name].id:
            self._remove(row, at)
            return
        self.unwanted.pop(name, None)
        if row is None:
            self.vms.pop(name, None)
            image = " from=image" if self.made % 2 else ""
            self.say(f"mirror {at} create {name}{image}")
        elif row.stage is MirrorStage.FILLING:
            self.say(f"mirror {at} filled {name} of=n{row.home}")
        elif row.stage is MirrorStage.READY and name not in self.vms:
            self._install(row)

    def _install(self, row):
        vm_world = self.teller.vm_world
        if row.name in vm_world.nodes[row.home].hypervisor.mirrors:
            self.made += 1
            self.vms[row.name] = f"vm{self.made}"
            self.say(f"vm create {self.vms[row.name]} on n{row.home} mirrors={row.name}")

    def _remove(self, row, at):
        vm_world = self.teller.vm_world
        vm = self.vms.get(row.name)
        placed = vm_world.newest().placements.get(vm)
        if placed is not None and placed.on:
            self.say(f"order {at} stop {vm} force")
        elif placed is not None:
            self.say(f"order {at} forget {vm}")
        elif not any(vm in each.hypervisor.instances for each in vm_world.nodes.values()):
            for each in vm_world.nodes.values():
                each.hypervisor.set_definition(vm, "")
            self.say(f"mirror {at} remove {row.name}")
