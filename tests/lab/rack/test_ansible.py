"""Plays the playbooks of docs/examples over ssh, with the ansible-playbook on the PATH. With `-s`, it prints their output.

The rack's disk has Debian's packages already. Its hosts get their updates from a directory, which has one small package.
test_ansible_checks.py has the playbooks' refusals.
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
from lab.rack.nfs_story import Before, problems
from lab.rack.rack import on_all
from lab.rack.recipe import Recipe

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
        """Let a host accept the controller's key."""
        node.sh(f"""
            mkdir -p /root/.ssh
            echo '{(self.directory / "key.pub").read_text()}' >/root/.ssh/authorized_keys
            systemctl enable --now ssh
            sync
        """)

    def write_inventory(self) -> None:
        """Write the example's inventory with the rack's hosts."""
        text = (EXAMPLES / "ansible-inventory.yml").read_text().replace("192.0.2.10", self.rack.storage.server.address())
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


def boots(rack: Recipe) -> list[int]:
    """Return the number of boots in each host's journal. The console would count a kernel's own restart twice."""
    return on_all(rack.nodes, lambda node: len(node.sh("journalctl --list-boots --quiet").splitlines()))


@pytest.fixture
def controller(recipe, package, tmp_path):
    made = Controller(recipe, tmp_path)
    shutil.copy(package, tmp_path / "corolistener.deb")
    made.write_inventory()
    on_all(recipe.nodes, made.admit)
    return made


def test_an_update_ends_at_a_host_that_fails_and_then_reboots_it_without_its_guest(recipe, controller):
    first = recipe.nodes[0]
    recipe.move_vm_to(first)
    before = Before(recipe)
    first_boots, second_boots = boots(recipe)
    recipe.wait_for(lambda: not problems(first), "no problem is left")
    first.sh(f"{OFFER_UPDATE}\ntouch /root/update-fails")
    played = controller.play("update")
    assert played.code != 0
    assert "pre-installation script" in played.said
    assert played.changes().keys() == {"n1"}

    first.sh("rm /root/update-fails; corolistener maintenance n1 off")
    recipe.wait_for(lambda: not problems(first), "no problem is left")
    assert controller.play("update", "--limit", "n1").code == 0
    assert boots(recipe) == [first_boots + 1, second_boots]
    assert first.sh("dpkg-query --show --showformat '${Version}' probe") == "2"
    recipe.settle()
    assert before.new_starts() == 0


def test_a_reinstalled_first_host_joins_and_the_other_stays_as_it_is(recipe, controller):
    first, second = recipe.nodes
    key = second.sh("sha256sum /etc/corosync/authkey")
    recipe.move_vm_to(second)
    before = Before(recipe)
    first.power_off()
    (first.directory / "changes").unlink()
    first.power_up()
    recipe.prepare_host(first)
    controller.admit(first)
    first.sh(OFFER_UPDATE)  # `apt-get update` needs a source that it can reach

    played = controller.play("setup", "-vvv")
    assert played.code == 0
    assert played.changes()["n2"] == 0
    assert first.sh("sha256sum /etc/corosync/authkey") == key
    recipe.settle()
    assert before.new_starts() == 0

    assert TOKEN.search(second.sh("corolistener init --yes"))
    for log in (played.said, *on_all(recipe.nodes, lambda node: node.sh(f"journalctl --no-pager --since @{before.at:.0f}"))):
        assert TOKEN.findall(log) == []
