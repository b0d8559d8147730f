"""Plays docs/guide/storage.md on two Debian hosts. tests/lab/rack/test_new_nas.py plays the parts that need real NFS."""

from pathlib import Path

from lab import manual
from lab.cluster import Cluster, Host, wait_for
from lab.install.test_install import EXAMPLES, install, invitation, status, with_values
from lab.machine import SHARED
from lab.typist import Typist

FIRST = "heartbeat-c5994a7e"
SECOND = "heartbeat-7c41d9e0"
"""The page's names for the random names of the heartbeat files."""


def newest_file(host: Host) -> str:
    return host.run(["ls", "-t", f"{SHARED}/.corolistener"]).stdout.split()[0]


def await_arbiter(host: Host) -> None:
    wait_for(lambda: (status(host).get("arbiter") or {}).get("state") == "ready", "the disk is the arbiter", 180)


def replace_the_disk(typist: Typist, n1: Host) -> None:
    (look,) = manual.steps("storage", "The heartbeat disk")
    typist.words[FIRST] = newest_file(n1)
    typist.repeat(look)

    give_up, make, use = manual.steps("storage", "Add or replace the heartbeat disk")
    typist.type(give_up)
    output = typist.type(make.command)
    typist.words[SECOND] = newest_file(n1)
    assert not manual.lacking(make.shown, output.replace(typist.words[SECOND], SECOND))
    typist.type(use)
    await_arbiter(n1)
    typist.words[FIRST] = typist.words.pop(SECOND)
    typist.repeat(look)


def test_the_page(rack: Cluster, package: Path) -> None:
    n1, n2 = hosts = rack.add_hosts(2, "vms")
    for host in hosts:
        install(host, package)
        host.run(["sh", "-ec", f"mkdir -p /srv/more {SHARED}/more; mount --bind {SHARED}/more /srv/more"])
    example = n1.path(f"{EXAMPLES}/corolistener.toml")
    example.write_text(with_values(example.read_text()))
    init = f"corolistener init --yes --name lab --vms qemu:///system --shared-storage {SHARED}"
    join, token = invitation(n1.run(init.split(), timeout=300).stdout)
    n2.run(join, input=token, timeout=300)
    await_arbiter(n1)

    with Typist(hosts) as typist:
        typist.play("storage", "Add a storage")
        replace_the_disk(typist, n1)
        n2.run(["umount", "--lazy", "/srv/more"])
        typist.repeat(*manual.steps("storage", "When a storage fails"))
