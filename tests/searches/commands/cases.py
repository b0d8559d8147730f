"""The commands, the states, and the cases that cross them. All are about the VM `web`, which begins on the host `home`."""

import zlib
from collections.abc import Iterator
from itertools import product
from typing import NamedTuple

from corolistener.core.protocol import requests as r

VM = "web"


class Cluster(NamedTuple):
    """`room` is a cluster of tests/searches/sequences. n1 is the master."""

    room: str
    home: int
    other: int


CLUSTERS = {
    "pair": Cluster("pair-isolating", home=2, other=1),
    "pair-master": Cluster("pair-isolating", home=1, other=2),
    "three": Cluster("three-agents", home=2, other=3),
    "mirrored": Cluster("pair-mirrored", home=2, other=1),
}
REQUESTS = {
    "start": lambda c: r.StartRequest(VM),
    "start-on": lambda c: r.StartRequest(VM, c.other),
    "start-force": lambda c: r.StartRequest(VM, c.other, force=True, overcommit=True, blank_state=True),
    "stop": lambda c: r.StopRequest(VM),
    "stop-force": lambda c: r.StopRequest(VM, force=True),
    "migrate": lambda c: r.MoveRequest(VM, c.other),
    "relocate": lambda c: r.MoveRequest(VM, live=False, overcommit=True),
    "relocate-force": lambda c: r.MoveRequest(VM, live=False, force=True),
    "cancel": lambda c: r.CancelRequest(VM),
    "stop-cancel": lambda c: r.CancelRequest(VM, stop=True),
    "manage-no": lambda c: r.PolicyRequest(VM, r.Policy(managed=False)),
    "manage-yes": lambda c: r.PolicyRequest(VM, r.Policy(managed=True)),
    "priority": lambda c: r.PolicyRequest(VM, r.Policy(priority=5)),
    "forget": lambda c: r.ForgetRequest(VM),
    "drain": lambda c: r.MaintenanceRequest(c.home, drain=True, overcommit=True),
    "maintenance": lambda c: r.MaintenanceRequest(c.home),
    "readmit": lambda c: r.MaintenanceRequest(c.home, on=False, stay=True),
    "balance": lambda c: r.BalanceRequest(2, overcommit=True),
    "balance-cancel": lambda c: r.BalanceRequest(0),
    "fence": lambda c: r.FenceRequest(c.home),
    "service-pause": lambda c: r.ServiceRequest(paused=True),
    "service-resume": lambda c: r.ServiceRequest(paused=False),
    "service-clear": lambda c: r.ServiceRequest(),
    "accept-loss": lambda c: r.AcceptLossRequest(),
    "drill-passed": lambda c: r.DrillRequest(c.home, "watchdog", passed=True, at="2026-01-01", text="reset"),
    "drill-clear": lambda c: r.DrillRequest(c.home),
    "restart": lambda c: r.RestartRequest(VM),
    "restart-force": lambda c: r.RestartRequest(VM, force=True, overcommit=True),
}
CALLS = {
    "disarm": "disarm n{at} work",
    "arm": "arm n{at}",
    "panic": "panic n{at} doubt",
    "recover": "recover n{at}",
    "recover-ledger": "recover n{at} ledger",
    "recover-without": "recover n{at} without n{home}",
    "confirm": "fence --confirm n{home} at n{at}",
}
"""The commands that are no `OperatorRequest`, in the words of a story."""
OF_MIRRORS = {
    "mirror-create": "mirror n{at} create web",
    "mirror-filled": "mirror n{at} filled web",
    "mirror-grow": "mirror n{at} grow web size=2G",
    "mirror-remove": "mirror n{at} remove web",
    "mirror-repair": "mirror n{at} repair web",
    "mirror-discard": "mirror n{at} discard web of=n{home}",
    "mirror-discard-other": "mirror n{at} discard web of=n1",
    "mirror-offline": "mirror n{at} offline web of=n1",
    "mirror-verify": "mirror n{at} verify web",
    "mirror-cancel-verify": "mirror n{at} cancel-verify web",
}
"""Only the cluster `mirrored` gets these."""
CALLS |= OF_MIRRORS
TYPED = {
    "start": "vm start web",
    "start-on": "vm start web --on n{other}",
    "start-force": "vm start web --on n{other} --blank-state --overcommit",
    "stop": "vm stop web",
    "stop-force": "vm stop web --force",
    "migrate": "vm migrate web --to n{other}",
    "relocate": "vm relocate web --overcommit",
    "relocate-force": "vm relocate web --force",
    "cancel": "vm migrate web --cancel",
    "stop-cancel": "vm stop web --cancel",
    "manage-no": "vm set web --manage no",
    "manage-yes": "vm set web --manage yes",
    "priority": "vm set web --priority 5",
    "forget": "vm forget web",
    "drain": "drain n{home} --overcommit",
    "maintenance": "maintenance n{home} on",
    "readmit": "maintenance n{home} off --stay",
    "balance": "balance --most 2 --overcommit",
    "balance-cancel": "balance --cancel",
    "fence": "fence n{home}",
    "restart": "vm restart web",
    "restart-force": "vm restart web --force --overcommit",
    "disarm": "disarm work",
    "arm": "arm",
    "panic": "panic doubt",
    "recover": "recover",
    "recover-ledger": "recover --ledger",
    "recover-without": "recover --without n{home} --yes",
    "confirm": "fence --confirm n{home}",
    "mirror-grow": "mirror grow web 2G",
    "mirror-remove": "mirror remove web --yes",
    "mirror-repair": "mirror repair web",
    "mirror-discard": "mirror discard web --on n{home} --yes",
    "mirror-discard-other": "mirror discard web --on n1 --yes",
    "mirror-offline": "mirror offline web --on n1",
    "mirror-verify": "mirror verify web",
}
"""The command lines of the steps. If a step is refused, an operator types this, and follows the advice that it prints."""
VIRSH = (
    "virsh-start",
    "virsh-start-other",
    "virsh-shutdown",
    "virsh-destroy",
    "virsh-suspend",
    "virsh-resume",
    "virsh-migrate",
)
NOTHING = "nothing"
COMMANDS = (NOTHING, *REQUESTS, *CALLS, *VIRSH)

STARTS = {"start", "start-on", "start-force"}
STOPS = {"stop", "stop-force"}
RESTARTS = {"restart", "restart-force"}
RELEASES = {"manage-no", "forget"}
RELOCATIONS = {"relocate", "relocate-force"}
ENDERS = {*STOPS, *RESTARTS, *RELOCATIONS}
"""The commands that may end the guest."""
ABOUT_VM = {NOTHING, *STARTS, *ENDERS, *RELEASES, *VIRSH, "migrate", "cancel", "stop-cancel", "manage-yes"}
CHORES = (
    *("priority", "manage-yes", "maintenance", "readmit", "balance-cancel", "service-pause", "service-resume"),
    *("service-clear", "accept-loss", "drill-passed", "drill-clear", "recover-ledger", "recover", "arm"),
)
"""These must leave every guest alone, so one case gives them all."""
SEQUELS = {
    "forget": ("virsh-start-other",),
    "disarm": ("switch-work",),
    "mirror-offline": ("2s", "mirror-repair"),
}
"""What an operator does next, in trust of the answer."""

VM_STATES = {
    "running": (),
    "off": ("stop-force", "2s"),
    "paused": ("virsh-suspend", "1s"),
    "asleep": ("sleeps", "1s"),
    "stopping": ("slow-guest", "stop", "1s"),
    "in-job": ("job", "1s"),
    "migrating": ("migrate", "1s"),
    "relocating": ("slow-guest", "relocate", "1s"),
    "frozen": ("second-instance", "1s"),
    "booting": ("boots",),
    "virsh-migrating": ("virsh-migrate", "1s"),
    "deaf": ("deaf-guest",),
    "ignoring-stop": ("deaf-guest", "stop", "1s"),
    "shutting-down": ("slow-guest", "virsh-shutdown", "1s"),
    "starting": ("stop-force", "2s", "slow-start", "start", "1s"),
    "unmanaged": ("manage-no", "1s"),
    "io-error": ("io-error",),
    "no-space": ("no-space",),
    "panicked": ("panics",),
    "watchdog": ("guest-watchdog",),
    "leaving": ("begins-to-leave", "1s"),
    "may-have-left": ("begins-to-leave", "1s", "answer-lost", "1s"),
    "left": ("begins-to-leave", "1s", "leaves", "2s"),
}
"""The steps that lead to each state. A step is a command, a time, or an event of `Site`."""
HOST_STATES = {
    "member": (),
    "restarting": ("daemon-restarts", "1s"),
    "held": ("daemon-dies", "10s"),
    "long-held": ("daemon-dies", "35s"),
    "perhaps-held": ("keeper-hangs", "4s", "daemon-dies", "6s"),
    "lost": ("host-dies", "8s"),
    "cut-off": ("cable-pulled", "8s"),
    "off": ("host-dies", "8s", "confirm", "8s"),
    "disarmed": ("disarm", "2s"),
    "panic": ("panic", "1s"),
    "beside-held": ("other-daemon-dies", "10s"),
}
"""Beside a host that is `long-held`, the other host of a pair can change the ledger alone."""
MIRROR_STATES = {
    "link-just-cut": ("link-cut", "1s"),
    "link-cut": ("link-cut", "6s"),
    "resyncing": ("link-cut", "6s", "link-mended", "1s"),
    "disk-failed": ("disk-fails", "1s"),
    "other-disk-failed": ("other-disk-fails", "1s"),
    "offline": ("other-offline", "3s"),
    "pausing": ("frames-dropped", "46s"),
    "scrubbing": ("scrub-begun", "1s"),
    "source-unreadable": ("link-cut", "6s", "source-spoiled", "3s"),
}
"""The further states of a host with mirrors."""
ALL_HOST_STATES = HOST_STATES | MIRROR_STATES
MAIN_VM_STATES = tuple(VM_STATES)[: tuple(VM_STATES).index("booting")]
MAIN_HOST_STATES = ("member", "restarting", "held", "lost", "disarmed")
AFTERMATHS = ((), ("daemon-restarts",), ("host-dies",))


class Case(NamedTuple):
    cluster: str
    vm: str
    host: str
    steps: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.cluster}/{self.vm}/{self.host}: {', '.join(self.steps)}"

    @property
    def path(self) -> tuple[str, ...]:
        """All steps from a healthy cluster on."""
        return (*VM_STATES[self.vm], *ALL_HOST_STATES[self.host], *self.steps)


def read(text: str) -> Case:
    """The reverse of `str`. Raises ValueError."""
    situation, _, steps = text.partition(":")
    names = situation.strip().split("/")
    if len(names) != 3 or not steps.strip():
        raise ValueError("a case reads CLUSTER/VM-STATE/HOST-STATE: STEP, ...")
    for name, known in zip(names, (CLUSTERS, VM_STATES, ALL_HOST_STATES), strict=True):
        if name not in known:
            raise ValueError(f"{name!r} is none of {', '.join(known)}")
    return Case(*names, tuple(steps.replace(",", " ").split()))


def situations() -> Iterator[tuple[str, str, str]]:
    """The main states are crossed with each other. Each of the others meets the states for which it makes a difference."""
    for vm, host in product(VM_STATES, HOST_STATES):
        if host == "member" or vm in ("running", "off") or (vm in MAIN_VM_STATES and host in MAIN_HOST_STATES):
            yield "pair", vm, host
    yield "pair", "migrating", "beside-held"
    yield "pair", "relocating", "beside-held"
    for host in ("restarting", "held", "beside-held", "lost"):
        yield "pair", "virsh-migrating", host
    yield "mirrored", "virsh-migrating", "link-just-cut"
    for vm, host in product(("may-have-left", "left"), ("held", "lost", "off", "disarmed")):
        yield "pair", vm, host
    yield "pair", "stopping", "cut-off"
    yield "pair", "ignoring-stop", "long-held"
    yield "pair-master", "running", "held"
    for host in ("held", "cut-off", "beside-held"):
        yield "three", "running", host
    for vm, host in product(("running", "off"), ("member", "held", "lost", *MIRROR_STATES)):
        yield "mirrored", vm, host
    for host in ("member", "link-just-cut", "disk-failed"):
        yield "mirrored", "migrating", host


def singles() -> Iterator[Case]:
    for situation in situations():
        yield Case(*situation, CHORES)
        for command in COMMANDS:
            if command not in CHORES and (situation[0] == "mirrored" or command not in OF_MIRRORS):
                yield Case(*situation, (command, *SEQUELS.get(command, ())))


def pairs() -> Iterator[Case]:
    """A first command that changes nothing in a state is left out there: the pair would be a single command."""
    seconds = sorted(ABOUT_VM.intersection(COMMANDS))
    firsts = {
        "running": {NOTHING, *ENDERS, "migrate", "manage-no", "virsh-shutdown", "virsh-destroy", "virsh-suspend"},
        "off": {*STARTS, *RELEASES, "virsh-start"},
    }
    for vm, chosen in firsts.items():
        for first, second, aftermath in product(sorted(chosen.intersection(COMMANDS)), seconds, AFTERMATHS):
            yield Case("pair", vm, "member", (first, second, *aftermath))
    for cluster, first, second, aftermath in product(("pair-master", "three"), (NOTHING, "stop"), seconds, AFTERMATHS[1:]):
        if second in REQUESTS:
            yield Case(cluster, "running", "member", (first, second, *aftermath))


def longer() -> Iterator[Case]:
    """The cases in which a timeout passes between the steps."""
    for aftermath in AFTERMATHS:
        yield Case("pair", "ignoring-stop", "member", ("manage-no", *aftermath, "70s", "manage-yes"))
        yield Case("pair", "ignoring-stop", "member", ("start", *aftermath, "70s"))
        yield Case("pair", "running", "held", ("stop", "70s", "start", *aftermath))
    for cluster, move, event in product(CLUSTERS, ("migrate", "relocate", "drain"), ("daemon-dies", "other-daemon-dies")):
        yield Case(cluster, "running", "member", (move, "1s", event, "120s"))


def every(share: int = 1) -> list[Case]:
    """Return all cases, or one in `share`."""
    return [each for each in (*singles(), *pairs(), *longer()) if zlib.crc32(str(each).encode()) % share == 0]
