"""The real effect on a host whose LVM and DRBD are stand-ins, and whose files are in one directory."""

from corolistener.core.model.mirrors import Mirror, MirrorStage, Side
from corolistener.core.protocol.events import Result
from corolistener.core.protocol.mirrors import ChangeMirror, MirrorStep
from corolistener.effects.mirror.effect import MirrorEffect
from corolistener.effects.mirror.steps import Site
from corolistener.effects.mirror.tools import mirror_error
from unit.effects.mirror.drbd import Drbd
from unit.effects.mirror.lvm import Lvm

SIZE = 64 << 10
WEB = Mirror("web", "new", 0, SIZE, (Side(1, "192.0.2.1"), Side(2, "192.0.2.2")), 1, MirrorStage.READY)
DATA = b"d" * SIZE


class Machine:
    """`failing`: the verbs that fail. `during`: what happens at the next call of a verb. `disks`: the path of each VM."""

    def __init__(self, root, runner):
        self.lvm = Lvm(root)
        self.drbd = Drbd(self.lvm)
        self.link = root / "links/web"
        self.failing = set()
        self.during = {}
        self.disks = {}
        self.guest_sizes = []
        self.busy_slots = set()
        self.sectors = {512}
        self.posted = []
        self.bugs = []
        self.wait = runner.run
        site = Site(
            me=1,
            group="vg0",
            handler="/handler",
            address=lambda: "192.0.2.1",
            key=lambda: b"key",
            users=lambda paths: [vm for vm, path in self.disks.items() if path in paths],
            grown=lambda paths, size: self.guest_sizes.append(size),
        )
        self.effect = MirrorEffect(site, self.posted.append, self.bugs.append)

    async def start(self):
        self.effect.open()

    async def run(self, program, verb, *words, stdin=""):
        if verb in self.during:
            self.during.pop(verb)()
        if verb in self.failing:
            raise mirror_error(f"{verb} fails")
        if program == "drbdadm":
            return self.drbd.adm(stdin, verb, *words)
        return {"lvm": self.lvm.run, "drbdsetup": self.drbd.setup, "drbdmeta": self.drbd.meta}[program](verb, *words)

    def look(self):
        """Let the effect see what the test has changed. Return the copies that it reports."""
        self.wait(self.effect._watch.group.refresh())
        self.wait(self.effect._watch.await_fresh_listing())
        return self.posted[-1].copies

    def perform(self, step, row=WEB):
        return self.effect.perform(ChangeMirror(0, MirrorStep(step), row))

    def do(self, steps, row=WEB):
        """Each step is done twice, because it must be repeatable."""
        self.look()
        for step in steps.split():
            for _ in range(2):
                outcome = self.wait(self.perform(step, row))
                assert outcome.result is Result.DONE, outcome.why

    def refusal(self, step, row=WEB):
        self.look()
        outcome = self.wait(self.perform(step, row))
        assert outcome.result is Result.FAILED
        return outcome.why
