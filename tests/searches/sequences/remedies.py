"""An operator who types what `status` or a refusal advises, after doing what its condition demands (testing.md#the-simulator).

The parser, the verbs and the daemon's handlers are the real ones.

- If a VM waits at the end, the operator types the first command of `status` or `vm show`. It must succeed, and not be advised
  again. In the end the VM runs, or the advice is to repair something that is broken.
- After a refusal, the operator types each of its commands on a copy of the cluster, or waits if that is the advice.

The operator brings no host and no daemon back, and types no command that sets a host up.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from corolistener.cli.common.waiting import EX_NOT_YET
from corolistener.sim.machine.guests import OUTSIDE
from corolistener.text import hold_text

from .console import Printed, type_command
from .events import Event
from .judge import Ending
from .play import end, forked
from .room import NOTICE_MS, TRY_MS, Room

LOOK_MS = 1000
PATIENCE_MS = 90_000
"""Longer than a failover with the divided timers."""
ORDERS_MOST = 6
"""The longest chain of remedies, of which each leads to the next."""
QUOTED = re.compile(r"`(?:corolistener |(?=virsh (?:resume|destroy) ))([^`]+)`")
READS = re.compile(r"(status|why|check|plan|events|incident|disk status|vm show|vm list|mirror list)\b|.* --dry-run")
SETS_UP = re.compile(r"(drill|fence agent|settings|config|join|leave|node|qdevice)\b")
"""These need files or programs of a real host. The lab plays them."""
STARTS = re.compile(r"vm (start|restart|migrate|relocate) ")
"""As the advice of a refusal, these take the place of the refused command."""
IF_OFF = re.compile(r"\bif [^`]*\boff\b|power is off")
NEVER_TRUE = re.compile(
    r"if it runs there|only on its new host|once enough daemons work|once n\d is back|target has not run it|undefine the VM"
    r"|after a proof,"
)
"""No simulated VM runs outside the cluster, or is resumed after a lost answer. The operator brings no host or daemon back, and
deletes no VM. A command that needs a proof is judged in the cases that have one."""
LATER = re.compile(r"(ask|try) again|repeat the command when")
REPAIRS = re.compile(r"\b(bring|repair|mend|start (corolistener|n\d|the (other|absent) nodes))\b")


class Advice(NamedTuple):
    """A command without the word `corolistener`, and the clause in which it stands."""

    command: str
    clause: str


def advice_in(text: str) -> list[Advice]:
    """Return the commands of a text that change something, and whose condition an operator can meet."""
    found = {}
    for clause in re.split(r"; |\n", text):
        for command in QUOTED.findall(clause):
            if not (READS.match(command) or SETS_UP.match(command) or NEVER_TRUE.search(clause)):
                found.setdefault(command, Advice(command, clause))
    return list(found.values())


class WrongAdvice(Exception):
    """What has become of an advice."""


class AwaitsRepair(Exception):
    """A command is accepted, but waits for a held node's daemon, and has said so."""


class Operator:
    """Types on the host `desk`. The methods change the room, so call them in a forked process."""

    def __init__(self, room: Room, desk: int) -> None:
        self.room = room
        self.desk = desk
        self.executions = room.world.vm_world.executions

    def type(self, command: str) -> Printed:
        printed = self._virsh(command) if command.startswith("virsh ") else type_command(self.room, self.desk, command)
        self.room.world.tell(self.desk, f"TYPED {command}: {printed.text}")
        return printed

    def _virsh(self, command: str) -> Printed:
        _, verb, name = command.split()
        hosts = [host for host in self.room.hosts if name in self.room.instances(host)]
        if not hosts:
            return Printed(1, "domain is not running")
        self.room.teller.play([f"vm {verb} {name} on n{hosts[0]}"])
        return Printed(0, "")

    # -- a VM waits

    def judge_status(self, waiting: Callable[[], list[str]]) -> list[str]:
        """Obey `status` until the VMs run, or only a repair is left. Return what is wrong with its advice."""
        try:
            self._obey_status(waiting)
        except WrongAdvice as wrong:
            return [str(wrong)]
        except AwaitsRepair:
            pass
        return []

    def _obey_status(self, waiting: Callable[[], list[str]]) -> None:
        typed = []
        while names := waiting():
            text = self._read_about(names)
            lacks_room = "no node can take it" in text
            advised = [each for each in advice_in(text) if lacks_room or not each.command.startswith("maintenance ")]
            if not advised:
                if not (REPAIRS.search(text) and self._is_anything_broken()):
                    raise WrongAdvice(f"{names[0]} waits, and `status` names no way: {text}")
                return
            advice = advised[0]
            if advice.command in typed or len(typed) == ORDERS_MOST:
                raise WrongAdvice(f"{names[0]} still waits after `{advice.command}`: {text}")
            typed.append(advice.command)
            self._obey(advice)
            self._wait_until(lambda: not waiting())

    def _read_about(self, names: list[str]) -> str:
        return "\n".join(self.type(command).text for command in ("status", *(f"vm show {name}" for name in names)))

    def _is_anything_broken(self) -> bool:
        room = self.room
        hosts = set(room.hosts) - room.removed
        return bool(room.intent.broken or any(room.outages.values()) or not all(map(room.has_daemon, hosts)))

    # -- a command is refused

    def judge_refusal(self, command: str) -> list[str]:
        """Type a command that is refused, and try each advice of the refusal. Return what is wrong with them."""
        printed = self.type(command)
        if not printed.status:
            return []
        refusal = printed.text.splitlines()[-1]
        found = []
        for advice in advice_in(refusal):
            found += forked(partial(self._judge_way, command, refusal, advice))
        if LATER.search(refusal):
            found += self._judge_way(command, refusal, None)
        return [f"`{command}` is refused ({refusal}), and {each}" for each in found]

    def _judge_way(self, command: str, refusal: str, advice: Advice | None) -> list[str]:
        """A refusal for another reason counts as progress: the case that begins with that reason judges its advice."""
        try:
            if advice is not None:
                self._obey(advice)
            if advice is not None and STARTS.match(advice.command):
                self._require_running(advice.command)
            elif not self._wait_until(lambda: refusal not in self.type(command).text, TRY_MS):
                raise WrongAdvice(f"again after `{advice.command}`" if advice else "again after a long wait")
        except WrongAdvice as wrong:
            return [str(wrong)]
        except AwaitsRepair:
            pass
        return []

    def _require_running(self, command: str) -> None:
        names = [word for word in command.split() if word in self.room.world.vm_world.users.vms]
        if command.startswith("vm migrate") and not any(map(self.executions.now.get, names)):
            return  # the verb has checked its result, and a paused guest stays paused
        if not self._wait_until(lambda: all(map(self.executions.now.get, names))):
            raise WrongAdvice(f"the VM does not run after `{command}`")

    # -- both

    def _obey(self, advice: Advice, earlier: tuple[Advice, ...] = ()) -> None:
        """Meet the condition, and type the command.

        It may ask for --yes, for a moment's patience, or for another node. It may also name another command in its place.
        """
        self._meet_condition(advice)
        targets = sorted(self.room.vm_hosts, key=lambda host: host != self.desk)
        command = advice.command
        ends_at = self.room.now + PATIENCE_MS
        while (printed := self.type(command.replace("NODE", f"n{targets[0]}"))).status:
            refusal = printed.text.splitlines()[-1]
            instead = [each for each in advice_in(refusal) if STARTS.match(each.command) and each not in (advice, *earlier)]
            if printed.status == EX_NOT_YET and hold_text.REPAIR in printed.text:
                raise AwaitsRepair
            if command.startswith("fence ") and refusal.endswith(" is back"):
                break  # the host was reset, and has joined before its proof was due
            if "add --yes" in refusal and "--yes" not in command:
                command += " --yes"
            elif "choose another node" in refusal and "NODE" in command and len(targets) > 1:
                del targets[0]
            elif LATER.search(refusal) and self.room.now < ends_at:
                self.room.advance(TRY_MS)
            elif instead and STARTS.match(command):
                self._obey(instead[0], (*earlier, advice))
                break
            else:
                raise WrongAdvice(f"`{advice.command}` fails: {printed.text}")
        self._require_single_runs()

    def _meet_condition(self, advice: Advice) -> None:
        room = self.room
        if desk := re.search(r"changes that if you run it on n(\d)", advice.clause):
            self.desk = int(desk[1])
        if IF_OFF.search(advice.clause) or "--confirm" in advice.command:
            for host in map(int, re.findall(r"\bn(\d)\b", advice.command)):
                if host in room.intent.on:
                    room.begin(Event("dies", host))
                    room.advance(NOTICE_MS)
        if re.search("mend the disk|if the disk works again", advice.clause) and room.intent.broken:
            room.teller.play([f"fault-ends mirror-disk-fails n{room.intent.broken}"])
        if "if it runs nowhere" in advice.clause:
            self.executions.end_interval(advice.command.split()[-1], OUTSIDE, room.now)

    def _wait_until(self, is_reached: Callable[[], bool], look_ms: int = LOOK_MS) -> bool:
        ends_at = self.room.now + PATIENCE_MS
        while not (reached := is_reached()) and self.room.now < ends_at:
            self.room.advance(look_ms)
        self._require_single_runs()
        return reached

    def _require_single_runs(self) -> None:
        if twice := self.room.referee.twice:
            raise WrongAdvice(f"{min(twice)} has run twice")


def end_with_remedies(room: Room) -> Ending:
    """Return the ending of a sequence. If a VM stays down, a wrong advice of `status` makes it wrong."""
    ending = end(room)
    desks = [host for host in sorted(room.intent.on - room.intent.removed) if room.has_daemon(host)]
    if ending.wrong or not ending.down or not desks:
        return ending
    return ending._replace(wrong=tuple(Operator(room, desks[0]).judge_status(room.referee.down)))
