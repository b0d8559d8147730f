"""A simulated pair behind the real control socket of n1. The commands wait in its virtual time, and a file is their device."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from corolistener.core.protocol.events import Outcome, Result
from unit.daemon.simulated import Scene, simulated

PAIR = ("nodes 2 device=1", "vms mirrors isolation=10s", "boot", "settle")
WEB = ("mirror n1 create web", "advance 4s")


class Clock:
    """Stands in for the module `time`. Each pause of a command first calls the next of `events`."""

    def __init__(self, scene: Scene) -> None:
        self.scene = scene
        self.now = 0.0
        self.events: list[Callable[[], object]] = []

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        if self.events:
            self.events.pop(0)()
        self.now += 1
        self.scene.call(self.scene.node.pass_time, 1000)


@pytest.fixture(autouse=True)
def device(root: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr("corolistener.effects.mirror.names.device", lambda slot: str(root / "device"))
    return root / "device"


@pytest.fixture
def pair(root: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Scene]]:
    with contextlib.ExitStack() as stack:

        def start(*commands: str, begin: tuple[str, ...] = PAIR) -> Scene:
            scene = stack.enter_context(simulated(str(root / "run"), *begin, *commands))
            scene.step_s = 0.02
            scene.clock = Clock(scene)
            monkeypatch.setattr("corolistener.cli.mirror.following.time", scene.clock)
            return scene

        yield start


def fail(scene: Scene, host: int, step: str, why: str) -> None:
    """Let a simulated host fail at one step."""
    world = scene.teller.vm_world.mirrors
    able = world._try_step

    def carry_out(node, action):
        return Outcome(Result.FAILED, why) if (node, action.step.value) == (host, step) else able(node, action)

    world._try_step = carry_out


@pytest.fixture
def said(typed) -> Callable[..., str]:
    """Return a function that runs `mirror WORDS`, checks the exit status, and returns the output, or the one line of error."""

    def said(words: str, status: int = 0) -> str:
        done = typed("mirror", *words.split())
        assert (done.status, done.err.count("\n")) == (status, min(status, 1)), done
        return done.err or done.out

    return said
