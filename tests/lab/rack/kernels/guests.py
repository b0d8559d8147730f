"""The guests on real mirrors, and their judge: a guest must read every write that was acknowledged to any guest.

Each write adds one bit to a block. So the union of the blocks is a set of writes, as in sim/drbd.
"""

import operator
import time
from functools import reduce

from corolistener.core.model.mirrors import device_path_of
from corolistener.sim.checkers.rule import Violated
from lab.rack.kernels.pair import OFFSETS


def writes_in(blocks):
    return reduce(operator.or_, blocks, 0)


class Guest:
    """One instance's use of one mirror. It reads all blocks, and writes one, in turn.

    `acknowledged` is called with the bit of each write that the guest knows to be done. `given_up` returns the writes that
    an operator has overridden.
    """

    def __init__(self, kernel, resource, acknowledged, given_up):
        self.node = kernel.me
        self.resource = resource
        self.waits = False
        self.asked_at = 0
        self.next_at = 0
        self.reads = 0
        self._acknowledged = acknowledged
        self._given_up = given_up
        self._blocks = None
        self._writing = 0
        self._expected = 0
        self._answers = []
        self.line = kernel.connect(self._hear, "guest", device_path_of(resource.name), OFFSETS)

    def _hear(self, answer):
        self.waits = False
        self._answers.append(answer)

    def is_stalled(self, limit_s):
        return self.waits and self.line.open and time.monotonic() >= self.asked_at + limit_s

    def notice(self):
        """Take the last answer. Only a guest that executes does. Raises Violated."""
        if not self._answers:
            return
        answer = self._answers.pop()
        if not self._writing and answer is not None:
            self._judge(writes_in(answer))
            self._blocks = answer
        elif answer is not None:
            self._acknowledged(self._writing)
        self._writing = 0

    def _judge(self, found):
        self.reads += 1
        where = f"{self.resource.name} on n{self.node}"
        if lost := self._expected & ~found & ~self._given_up():
            raise Violated(f"a guest has read {where}, and misses {lost.bit_count()} acknowledged writes")
        if found >> self.resource.writes:
            raise Violated(f"a guest has read {where}, and finds data that no guest has written there")

    def forget(self):
        """Begin with a read after a pause."""
        self._blocks = None

    def ask(self):
        self.waits = True
        self.asked_at = time.monotonic()
        if self._blocks is None:
            self._expected = self.resource.acknowledged
            self.line.send(None)
            return
        place = self.resource.writes % len(OFFSETS)
        self._writing = 1 << self.resource.writes
        self.resource.writes += 1
        self.line.send((place, self._blocks[place] | self._writing))
        self._blocks = None
