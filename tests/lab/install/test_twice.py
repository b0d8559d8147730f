"""On Debian hosts, the README's set-up is interrupted, repeated and begun anew, and other commands are typed twice."""

import re
import shlex
from pathlib import Path

import pytest
from unit.cli.test_verbs_twice import DESTRUCTIVE

from lab import manual
from lab.cluster import Cluster, Host, wait_for
from lab.install.test_install import count_members, install, invitation, status
from lab.install.test_install_vms import running_vms, start_vm
from lab.install.test_package import HOOK
from lab.machine import SHARED

pytestmark = pytest.mark.long
STATE = f"""
find /etc/corosync /etc/corolistener /etc/pki /etc/libvirt/hooks -type f -printf '%p %T@\\n' | sort
ls {SHARED}/.corolistener
systemctl show --property MainPID corosync corolistener
"""
KILLED = f"""
exec 3<&0
"$@" <&3 >/dev/null 2>&1 &
while [ ! -e {HOOK} ] && kill -0 $!; do sleep 0.01; done
kill -9 $!
"""
"""Kills a set-up after it has written corosync.conf, and before it starts the units."""


def typed(host: Host, command: str, given: str = "", code: int = 0) -> str:
    done = host.run(["sh", "-c", command], input=given, check=False)
    print(f"{host.name}# {command}\n{done.stdout}{done.stderr}", flush=True)
    assert done.returncode == code, command
    return done.stderr + done.stdout


def repeated(host: Host, command: str, code: int = 0) -> str:
    """Type a command that must change nothing, and must advise nothing destructive."""
    before = host.run(["sh", "-c", STATE]).stdout
    said = typed(host, command, code=code)
    assert host.run(["sh", "-c", STATE]).stdout == before
    assert not DESTRUCTIVE.search(said)
    return said


def readme_commands(first: Host) -> tuple[str, str]:
    init, join = (each for each in manual.commands("README", "Protect a VM") if re.match("corolistener (init|join)", each))
    return init.replace("/srv/vms", SHARED), join.replace("192.0.2.1", first.address)


def apply_a_setting_beside_a_dead_node(alive: Host, dead: Host) -> None:
    dead.power_off()
    wait_for(lambda: count_members(alive) == 1 and status(alive)["quorate"], "the other host goes on")
    typed(alive, f"corolistener fence --confirm {dead.name}")
    wait_for(lambda: status(alive)["ledger"]["committed"] and status(alive)["config"]["rewriting"] == "idle", "all is at rest")
    repeated(alive, f"corolistener join {dead.address}")

    (advice,) = re.findall("to apply .*`(.*)`", typed(alive, "corolistener settings set store.retention_days=30"))
    typed(alive, advice)
    wait_for(lambda: count_members(alive) == 1 and "web" in running_vms(alive), "the daemon is back")
    assert "to apply" not in typed(alive, "corolistener settings show")
    assert "vm-suspended" not in alive.path("/var/log/corolistener.log").read_text()


def test_the_set_up_is_interrupted_repeated_and_begun_anew(rack: Cluster, package: Path) -> None:
    first, second = hosts = rack.add_hosts(2, "vms")
    for each in hosts:
        install(each, package)
    init, join = readme_commands(first)

    first.run(["sh", "-c", KILLED, "sh", *shlex.split(init)])
    assert "was interrupted" in typed(first, init)
    _, token = invitation(repeated(first, init))
    second.run(["sh", "-c", KILLED, "sh", *shlex.split(join)], input=token)
    assert "was interrupted" in typed(second, join)
    start_vm(rack, first, "web")
    wait_for(lambda: "web" in running_vms(second), "the VM is managed")

    for host, command in ((first, init), (second, join)):
        said = repeated(host, command)
        assert "no file is changed" in said
        assert not re.search("is not applied|certificate|hook", said)
    assert "without --name" in repeated(first, init.replace("--name vms", "--name other"), code=1)
    for command, code, words in (
        (f"disk format {SHARED} --yes", 1, "already"),
        ("hooks install", 0, "already"),
        ("import --yes", 0, "nothing to do"),
        ("votes 1", 0, "nothing to change"),
        (f"node add {second.address}", 1, "a member already"),
        ("settings unset vms.tolerate", 0, "nothing to change"),
    ):
        assert words in repeated(first, f"corolistener {command}", code)

    typed(second, "corolistener leave --remove --forget --yes")
    assert "in no cluster" in repeated(second, "corolistener leave --remove --forget --yes", code=1)
    typed(first, "corolistener leave --forget --yes")
    assert "in no cluster" in repeated(first, "corolistener leave --forget --yes", code=2)
    typed(second, join, invitation(typed(first, init))[1])
    wait_for(lambda: "web" in running_vms(second), "the new cluster manages the VM")
    apply_a_setting_beside_a_dead_node(first, second)
    assert rack.storage.counts("web").starts == 1
