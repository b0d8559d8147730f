"""Tests the shipped service hook with the real effect. systemd and VMmanager are faked, because test machines lack them.

The fake programs are installed at the real paths, on file systems that only the test sees.
"""

import asyncio
import os
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.broken_programs import FILTERS, break_programs, in_each_way

from corolistener.core.model.view import RingId
from corolistener.core.protocol.actions import StartService, StopService, TakeDatabase, Until
from corolistener.core.protocol.events import Result
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.service.service import Service
from corolistener.errors import EffectError
from corolistener.ids import Instant, NodeId, Ticket
from unit.effects.conftest import in_mounts_of_its_own, root

HOOK = Path(__file__).parents[4] / "vmmgr_hooks" / "service"
UNTIL = Until(RingId(9, NodeId(2)), Instant(1 << 40))
START = StartService(Ticket(1), UNTIL, (1500,), Reason.ELECTED)
STOP = StopService(Ticket(2), Reason.QUORUM_LOST)
pytestmark = root

SYSTEMCTL = """#!/bin/sh
echo "$@" >>/run/calls
for unit; do :; done
case "$1 $unit" in
    *broken.service) echo "Job for $unit failed." >&2; exit 1;;
    show*) echo "ActiveState=$(cat /run/$unit 2>/dev/null || echo inactive)";;
    start*) echo active >/run/$unit;;
    stop*) echo failed >/run/$unit;;
esac
"""
SYSTEMD_RUN = """#!/bin/sh
echo systemd-run "$@" >>/run/calls
while [ "$1" != -- ]; do shift; done; shift
exec "$@"
"""
MGRCTL = """#!/bin/sh
echo "$@" >>/run/calls
[ "$1 $2" = "-m vmmgr" ] || exit 1
case $3 in
    -u) rm -f /run/locked;;
    -i) [ -e /run/locked ] && { echo "the panel is locked" >&2; exit 1; }
        [ -e /run/pid ] || { /usr/local/mgr5/bin/core vmmgr </dev/null >/dev/null 2>&1 & echo $! >/run/pid; }
        echo functions;;
    -l) [ -e /run/locked ] && exit 1
        touch /run/locked; kill $(cat /run/pid); rm /run/pid;;
esac
"""
CORE = """#!/bin/sh
while :; do sleep 0.1; done
"""


@dataclass(frozen=True)
class Programs:
    hook: str = str(HOOK)
    unit: str | None = None
    moved: str | None = None


def install(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)
    Path(path).chmod(0o755)


def calls():
    """Return the invocations of the fake programs since this function was last called."""
    path = Path("/run/calls")
    lines = path.read_text().splitlines() if path.exists() else []
    path.unlink(missing_ok=True)
    return lines


@pytest.fixture
def on_a_machine(station):
    """Return a function that runs a coroutine with these programs, and with its own /usr/local, /run and network."""

    def run(story, *programs):
        station().call(lambda: in_mounts_of_its_own(lambda: work(story, programs), "/usr/local", "/run"))

    def work(story, programs):
        for path, text in programs:
            install(path, text)
        try:
            asyncio.run(story())
        finally:
            if os.path.exists("/run/pid"):
                os.kill(int(Path("/run/pid").read_text()), signal.SIGTERM)

    return run


def test_a_systemd_unit(on_a_machine):
    async def story():
        effect = Service(Programs(unit="vmmgr.service"), "")
        assert not await effect.is_running_here()
        for _ in range(2):
            assert (await effect.perform(START)).result is Result.DONE
            assert await effect.is_running_here()
        assert [line for line in calls() if line.startswith(("start", "reset"))] == [
            "reset-failed -- vmmgr.service",
            "start -- vmmgr.service",
        ] * 2
        for _ in range(2):
            assert (await effect.perform(STOP)).result is Result.DONE
            assert not await effect.is_running_here()
        assert [line for line in calls() if line.startswith("stop")] == ["stop -- vmmgr.service"]
        for state, runs in (("activating", True), ("deactivating", True), ("failed", False), ("inactive", False)):
            install("/run/vmmgr.service", state)
            assert await effect.is_running_here() is runs
        effect.configure(Programs(unit="broken.service"), {})
        for action, verb in ((START, "start"), (STOP, "stop")):
            outcome = await effect.perform(action)
            assert (outcome.result, outcome.why) == (Result.FAILED, f"{HOOK} {verb}: exit 1: Job for broken.service failed.")
        with pytest.raises(EffectError, match=r"status: exit 4: Job for broken.service failed\."):
            await effect.is_running_here()

    on_a_machine(story, ("/usr/local/bin/systemctl", SYSTEMCTL))


@pytest.mark.parametrize("systemd", [False, True], ids=["without systemd", "with systemd"])
def test_the_vendors_control_program(on_a_machine, systemd):
    async def story():
        effect = Service(Programs(), "")
        assert not await effect.is_running_here()
        for _ in range(2):
            assert (await effect.perform(START)).result is Result.DONE
            assert await effect.is_running_here()
        assert any(line.startswith("systemd-run") for line in calls()) is systemd
        for _ in range(2):
            assert (await effect.perform(STOP)).result is Result.DONE
            assert not await effect.is_running_here()
        assert calls() == ["-m vmmgr -l"] * 2
        assert (await effect.perform(START)).result is Result.DONE, "what locked it is taken back"
        assert await effect.is_running_here()
        await effect.close()

    programs = [
        ("/usr/local/mgr5/sbin/mgrctl", MGRCTL),
        ("/usr/local/mgr5/bin/core", CORE),
        ("/usr/local/bin/systemd-run", SYSTEMD_RUN),
    ]
    on_a_machine(story, *programs, *([("/run/systemd/system/mark", "")] if systemd else []))


def call_hook(verb, path, **environment):
    return subprocess.run([HOOK, verb], env={"PATH": path, **environment}, capture_output=True, timeout=120).returncode


@in_each_way
def test_broken_programs_do_not_hide_the_manager(on_a_machine, tmp_path, status):
    path = break_programs(tmp_path, (*FILTERS, "sleep"), status)

    def play():
        with subprocess.Popen(["/usr/local/mgr5/bin/core", "vmmgr"]) as manager:
            try:
                assert call_hook("status", path) == 0
                assert call_hook("stop", path) == 75
                call_hook("kill", path)
                assert manager.wait(60) == -signal.SIGKILL
            finally:
                manager.kill()
        assert call_hook("status", path) == 3

    async def story():
        play()

    on_a_machine(story, ("/usr/local/mgr5/sbin/mgrctl", "#!/bin/sh\n"), ("/usr/local/mgr5/bin/core", CORE))


@pytest.mark.parametrize("status", [127, 126, 1, 0], ids=["missing", "denied", "failing", "silent"])
def test_a_broken_systemctl_does_not_hide_the_unit(tmp_path, status):
    path = break_programs(tmp_path, ("systemctl", "sleep"), status)
    assert call_hook("status", path, COROLISTENER_SERVICE_UNIT="a.service") == 4
    assert call_hook("kill", path, COROLISTENER_SERVICE_UNIT="a.service") == 75


@in_each_way
@pytest.mark.parametrize(("program", "runs"), [("find", False), ("id", False), ("cat", True)])
def test_a_step_runs_only_checked_and_with_its_facts(tmp_path, program, runs, status):
    install(tmp_path / "moved.d/1", f"#!/bin/sh\nread -r facts; echo $facts >{tmp_path}/ran")
    environment = {"PATH": break_programs(tmp_path, [program], status), "COROLISTENER_SETTINGS": f"{tmp_path}/a.toml"}
    done = subprocess.run([HOOK.with_name("moved"), "moved"], input=b"{}", env=environment, capture_output=True, timeout=60)
    assert (done.returncode == 0) is runs
    assert [each.read_text() for each in tmp_path.glob("ran")] == (["{}\n"] if runs else [])


def test_a_manager_that_does_not_answer_yet(on_a_machine):
    async def story():
        outcome = await Service(Programs(), "").perform(START)
        assert outcome.result is Result.LATER
        assert outcome.why.endswith("exit 75: /usr/local/mgr5/sbin/mgrctl -m vmmgr -i: no answer yet")

    on_a_machine(story, ("/usr/local/mgr5/sbin/mgrctl", '#!/bin/sh\n[ "$3" = -u ]\n'))


def test_a_machine_without_a_manager(on_a_machine):
    async def story():
        effect = Service(Programs(), "")
        outcome = await effect.perform(START)
        assert outcome.result is Result.FAILED
        assert "no manager on this node: set [service] unit or hook, or install VMmanager" in outcome.why
        assert (await effect.perform(STOP)).result is Result.DONE
        assert not await effect.is_running_here()

    on_a_machine(story)


def test_wrong_words_and_help():
    for words in ([], ["restart"]):
        done = subprocess.run([HOOK, *words], capture_output=True, text=True, timeout=30)
        assert (done.returncode, done.stdout) == (2, "")
        assert done.stderr == "usage: service start|stop|kill|status (--help explains)\n"
    done = subprocess.run([HOOK, "--help"], capture_output=True, text=True, timeout=30)
    assert done.returncode == 0
    assert done.stdout.startswith("service start|stop|kill|status: the manager on this node")
    assert "COROLISTENER_SERVICE_UNIT" in done.stdout
    assert "mgrctl=" not in done.stdout


def test_the_ports_are_open_on_the_cloud_ip_while_the_manager_runs(on_a_machine):
    own = "listen {\n  ip 192.0.2.1\n  cert /etc/a b.crt\n  redirect }\n# listen { ip * }\nlisten {\n ip *\n port 443\n}\n"
    facts = {"ihttpd_conf": "/run/ihttpd.conf", "cloud_ip": "192.0.2.9", "mgrctl": "/usr/local/elsewhere"}

    async def story():
        effect, conf = Service(Programs(), "", facts=facts), Path(facts["ihttpd_conf"]).read_text
        for reason, restarts in ((Reason.ELECTED, True), (Reason.ADOPTED, False)):
            assert (await effect.perform(StartService(Ticket(1), UNTIL, (1500, 443), reason))).result is Result.DONE
            added = conf().removeprefix(own).splitlines()[1:-1]
            assert added == ["listen {", "\tip 192.0.2.9", "\tport 1500", "\tcert /etc/a b.crt", "\tredirect", "}"]
            assert ("restart ihttpd.service" in calls()) is restarts
        assert (await effect.perform(STOP)).result is Result.DONE
        assert conf() == own

    files = {facts["mgrctl"]: MGRCTL, "/usr/local/mgr5/bin/core": CORE, "/usr/local/bin/systemctl": SYSTEMCTL}
    on_a_machine(story, *files.items(), (facts["ihttpd_conf"], own))


def test_the_steps_after_a_move(tmp_path):
    def moved():
        effect = Service(Programs(moved=str(HOOK.with_name("moved"))), "", facts={"settings": f"{tmp_path}/a.toml"})
        return asyncio.run(effect.perform(TakeDatabase(Ticket(1), UNTIL, NodeId(4))))

    assert moved().result is Result.DONE
    for name in ("1", "1.dpkg-old", "3"):
        install(tmp_path / "moved.d" / name, f"#!/bin/sh\ngrep -q former && echo {name}:$COROLISTENER_FORMER >>{tmp_path}/ran")
    install(tmp_path / "moved.d/2", "#!/bin/sh\nexit 75")
    assert moved().result is Result.LATER
    (tmp_path / "moved.d/2").chmod(0o777)
    assert "moved.d/2 can be changed by other users" in moved().why
    (tmp_path / "moved.d/2").unlink()
    assert moved().result is Result.DONE
    assert (tmp_path / "ran").read_text().split() == ["1:4", "1:4", "3:4"]
