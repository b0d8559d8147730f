"""Defines the `Fault` class, which describes one kind of simulated failure."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random

from corolistener.ids import NodeId
from corolistener.sim.world.world import World

Undo = Callable[[], None]
Strike = Callable[[World, NodeId, Sequence[str]], Undo | None]
Drawn = tuple[int, str, str, tuple[str, ...], int | None]
"""A generated fault: (time in ms, name, target, arguments, duration in ms)."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A kind of fault.

    - `strike`: starts the fault. Returns either None or a function that ends the fault.
    - `weight`: the relative probability of the fault in random runs.
    - `lasts`: the possible durations in ms.
    - `words`: generates random arguments for the fault.
    """

    strike: Strike
    weight: int = 1
    lasts: tuple[int, ...] = ()
    words: Callable[[Random, Sequence[NodeId]], tuple[str, ...]] = lambda dice, nodes: ()
