"""Plays the playbooks of docs/examples over ssh, with the ansible-playbook on the PATH. With `-s`, it prints their output.

The rack's disk has Debian's packages already. Its hosts get their updates from a directory, which has one small package.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from lab.machine import CHECKOUT
from lab.rack.computer import CONTROL, LIMIT_S, Computer
from lab.rack.mirror_recipe import ThirdNodeRecipe
from lab.rack.rack import DOMAIN, on_all
from lab.rack.recipe import Recipe
from lab.rack.scribe import BOOTED

pytestmark = pytest.mark.long

EXAMPLES = CHECKOUT / "docs/examples"
TOKEN = re.compile(r"\b(?=\w*[g-z])[a-z2-7]{32}\b")
"""A join token, but no hexadecimal id."""
SSH = "-F /dev/null -o ControlMaster=auto -o ControlPersist=60 -o UserKnownHostsFile=/dev/null -o ServerAliveInterval=10"
OFFER_UPDATE = """
    mkdir -p /srv/updates/probe/DEBIAN
    cd /srv/updates
    fields() { printf 'Package: probe\\nVersion: %s\\nArchitecture: all\\nMaintainer: lab\\nDescription: probe\\n' $1; }
    printf '#!/bin/sh\\n[ ! -e /root/update-fails ]\\n' | install /dev/stdin probe/DEBIAN/preinst
    for version in 1 2; do fields $version >probe/DEBIAN/control; dpkg-deb -Znone --build probe $version.deb; done
    dpkg --install 1.deb
    fields 2 >Packages
    printf 'Filename: ./2.deb\\nSize: %s\\nSHA256: %.64s\\n' $(stat -c %s 2.deb) "$(sha256sum <2.deb)" >>Packages
    rm -f /etc/apt/sources.list.d/*
    echo 'deb [trusted=yes] file:/srv/updates ./' >/etc/apt/sources.list
"""
LOCAL_DISK = "<disk type='file'><source file='/var/lib/libvirt/images/scratch.img'/><target dev='hda'/></disk>"


class Played(NamedTuple):
    """The exit status of ansible-playbook, and its output."""

    code: int
    said: str

    def changes(self) -> dict[str, int]:
        """Return the number of changes on each host that the play has reached."""
        return {host: int(count) for host, count in re.findall(r"(?m)^(\w+) +: ok=\d+ +changed=(\d+)", self.said)}


class Controller:
    """The administrator's machine, with copies of the examples in `directory`."""

    def __init__(self, rack: Recipe, directory: Path) -> None:
        self.rack = rack
        self.directory = directory
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key"], check=True)

    def admit(self, node: Computer) -> None:
        """Let a host accept the controller's key, and give it an update to install."""
        node.sh(f"""
            mkdir -p /root/.ssh
            echo '{(self.directory / "key.pub").read_text()}' >/root/.ssh/authorized_keys
            systemctl enable --now ssh
            {OFFER_UPDATE}
            sync
        """)

    def write_inventory(self, nas: str = "192.0.2.10") -> None:
        """Write the example's inventory with the rack's hosts."""
        text = (EXAMPLES / "ansible-inventory.yml").read_text().replace("192.0.2.10", nas)
        hosts = "".join(f"    {node.name}:\n      ansible_host: {node.address(CONTROL)}\n" for node in self.rack.nodes)
        (self.directory / "inventory.yml").write_text(re.sub(r"(?s)(?<=  hosts:\n).*(?=  vars:)", hosts, text))

    def play(self, name: str, *options: str) -> Played:
        """Run a playbook to its end."""
        playbook = Path(shutil.copy(EXAMPLES / f"ansible-{name}.yml", self.directory)).name
        words = ["ansible-playbook", "-i", "inventory.yml", playbook, *options]
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.directory),
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_HOST_KEY_CHECKING": "false",
            "ANSIBLE_PRIVATE_KEY_FILE": str(self.directory / "key"),
            "ANSIBLE_SSH_ARGS": SSH,
            "ANSIBLE_SSH_CONTROL_PATH_DIR": str(self.rack.lab.directory),
            "ANSIBLE_PIPELINING": "true",
            "ANSIBLE_TIMEOUT": "60",
        }
        argv = ["timeout", str(4 * LIMIT_S), "nsenter", "-t", str(self.rack.lab.bridge.pid), "-n", *words]
        print(f"$ {' '.join(words)}", file=sys.stderr, flush=True)
        lines = []
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(argv, cwd=self.directory, env=environment, text=True, **pipes) as running:
            for line in running.stdout:
                print(line, end="", file=sys.stderr, flush=True)
                lines.append(line)
        return Played(running.returncode, "".join(lines))


class FreshHosts(Recipe):
    """The README's hosts and NAS before its first command."""

    def command(self, beginning: str) -> str:
        """Return the README's command, for a VM that is small enough to migrate here."""
        return super().command(beginning).replace("--memory 1024", "--memory 32")

    def _install(self, node: Computer) -> None:
        node.await_up()
        node.sh(f"cp /mnt/web.qcow2 /root; systemctl enable --now libvirtd libvirt-guests; {self.storage.tuning}")

    def reinstall(self, node: Computer) -> None:
        """Put a fresh machine in the place of a node that is off."""
        (node.directory / "changes").unlink()
        node.power_up()
        self._install(node)


def boots(rack: Recipe) -> list[int]:
    """Return the number of boots in each host's journal. The console would count a kernel's own restart twice."""
    return on_all(rack.nodes, lambda node: len(node.sh("journalctl --list-boots --quiet").splitlines()))


def probe_versions(rack: Recipe) -> list[str]:
    return on_all(rack.nodes, lambda node: node.sh("dpkg-query --show --showformat '${Version}' probe"))


def await_no_problem(rack: Recipe) -> None:
    rack.settle()
    for node in rack.nodes:
        rack.wait_for(lambda node=node: '"problems": []' in node.sh("corolistener status --json"), "no problem is left")


@pytest.fixture(scope="module")
def fresh(package, tmp_path_factory):
    with FreshHosts() as rack:
        controller = Controller(rack, tmp_path_factory.mktemp("ansible"))
        shutil.copy(package, controller.directory / "corolistener.deb")
        controller.write_inventory(rack.storage.server.address())
        on_all(rack.nodes, controller.admit)
        yield controller


@pytest.fixture(scope="module")
def founded(fresh):
    assert fresh.play("setup").code == 0
    fresh.rack.typed(fresh.rack.nodes[0], "cp")
    fresh.rack.start_vm()
    return fresh


@pytest.fixture
def healthy(founded):
    await_no_problem(founded.rack)
    yield founded
    founded.rack.witness.assert_no_step_back()


def test_an_update_of_mirrored_hosts_boots_no_guest(tmp_path):
    """This comes first, so that its rack has ended before the shared one boots."""
    with ThirdNodeRecipe() as rack:
        controller = Controller(rack, tmp_path)
        controller.write_inventory()
        on_all(rack.nodes, controller.admit)
        rack.found()
        await_no_problem(rack)
        before = boots(rack)
        assert controller.play("update").code == 0
        assert boots(rack) == [count + 1 for count in before]
        assert probe_versions(rack) == ["2", "2", "2"]
        rack.settle()
        for scribe in rack.scribes.values():
            assert (len(scribe.reports(BOOTED)), scribe.lost(), scribe.ran_twice()) == (1, 0, False)


def test_no_cluster_is_founded_without_an_answer_from_every_host(fresh):
    second = fresh.rack.nodes[1]
    limited = fresh.play("setup", "--limit", "n1")
    assert "n2 may have a cluster" in limited.said
    second.sh("systemctl stop ssh")
    unreachable = fresh.play("setup")
    second.sh("systemctl start ssh")
    assert "UNREACHABLE" in unreachable.said
    for played in (limited, unreachable):
        assert played.code != 0
        assert played.changes()["n1"] == 0


def test_a_second_set_up_changes_nothing(founded):
    played = founded.play("setup")
    assert (played.code, played.changes()) == (0, {"n1": 0, "n2": 0})
    assert founded.rack.members() == 2


def test_an_update_reboots_every_host_and_no_guest(healthy):
    rack = healthy.rack
    before = boots(rack)
    starts = rack.witness.counts.starts
    assert healthy.play("update").code == 0
    assert boots(rack) == [count + 1 for count in before]
    assert probe_versions(rack) == ["2", "2"]
    rack.settle()
    assert rack.witness.counts.starts == starts


def test_a_reinstalled_first_host_joins(healthy):
    rack = healthy.rack
    first, second = rack.nodes
    key = second.sh("sha256sum /etc/corosync/authkey")
    first.power_off()
    rack.wait_for(lambda: rack.members() == 1 and rack.holder() is second, "the second host goes on alone")
    rack.writes()
    starts = rack.witness.counts.starts
    rack.reinstall(first)
    healthy.admit(first)

    played = healthy.play("setup", "-vvv")
    assert (played.code, played.changes()["n2"]) == (0, 0)
    assert first.sh("sha256sum /etc/corosync/authkey") == key
    rack.settle()
    assert rack.witness.counts.starts == starts

    assert TOKEN.search(second.sh("corolistener init --yes"))
    for log in (played.said, *on_all(rack.nodes, lambda node: node.sh("journalctl --no-pager"))):
        assert TOKEN.findall(log) == []


def test_no_update_begins_on_a_cluster_in_trouble(healthy):
    second = healthy.rack.nodes[1]
    second.sh("corolistener disarm --reason test")
    played = healthy.play("update")
    second.sh("corolistener arm")
    assert played.code != 0
    assert "See `corolistener status`" in played.said
    assert played.changes() == {"n1": 0}


def test_an_update_spares_an_unprotected_vm(healthy):
    rack = healthy.rack
    first = rack.nodes[0]
    first.write("/root/scratch.xml", DOMAIN.format(disk=LOCAL_DISK).replace("web", "scratch"))
    first.sh("truncate --size 1M /var/lib/libvirt/images/scratch.img; virsh create /root/scratch.xml")
    rack.wait_for(lambda: first.ask("vms").get("unprotected_by_node"), "the cluster knows the VM")
    played = healthy.play("update")
    first.sh("virsh destroy scratch")
    assert played.code != 0
    assert "Shut them down first: scratch" in played.said
    assert played.changes() == {"n1": 0}


def test_an_update_ends_at_the_first_host_that_fails(healthy):
    rack = healthy.rack
    first = rack.nodes[0]
    before = boots(rack)
    first.sh("dpkg --install /srv/updates/1.deb; touch /root/update-fails")
    played = healthy.play("update")
    first.sh("rm /root/update-fails; corolistener maintenance n1 off")
    assert played.code != 0
    assert "pre-installation script" in played.said
    assert played.changes().keys() == {"n1"}
    assert boots(rack) == before
