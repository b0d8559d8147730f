"""Whose locks the shipped storage hook ends. The servers are files here; tests/lab/rack/test_locks.py has real ones."""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from support.broken_programs import FILTERS, break_programs, in_each_way
from support.odd_names import escaped, file_names, printable_names

from corolistener.core.model.config import NodeEntry
from corolistener.core.model.view import RingId
from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import FreeDisks, Until
from corolistener.core.protocol.events import Result
from corolistener.effects.vm.storages import exclusively_written_images
from corolistener.effects.vm.volumes import StorageHook
from corolistener.ids import Instant, NodeId, Ticket, VmName
from corolistener.settings.schema import shipped_hook_path

HOOK = shipped_hook_path("storage")
MOUNTS = "/dev/sda1 / ext4 rw 0 0\n[fd00::1]:/a /srv/my\\040vms nfs4 rw 0 0\nold:/b /srv/v3 nfs rw 0 0\n"
MOUNTS += "old:/c /srv/free nfs rw,nolock 0 0\n"
STATE = '- 0x01: {{ type: {}, access: rw, deny: --, superblock: "fd:10:13649", filename: "vms/{}", owner: "open id:\\x00" }}\n'
CLIENTS = {
    "by-name": ("10.1.0.3", "n3.example.org", "open", "web 1.img"),
    "by-address": ("[fd00::3]", "localhost", "open", "web 1.img"),
    "another-node": ("10.1.0.30", "n30", "open", "web 1.img"),
    "another-file": ("10.1.0.3", "n3", "open", "old web 1.img"),
    "has-closed-it": ("10.1.0.3", "n3", "deleg", "web 1.img"),
}


def program(directory: Path, name: str, lines: str) -> str:
    (directory / name).write_text(f"#!/bin/sh\ncd {directory}\n{lines}\n")
    (directory / name).chmod(0o755)
    return str(directory / name)


def release(directory: Path, *disks: str, more: bytes = b"") -> int:
    (directory / "mounts").write_bytes(MOUNTS.encode() + more)
    places = {"COROLISTENER_MOUNTS": f"{directory}/mounts", "COROLISTENER_NFS_CLIENTS": f"{directory}/clients"}
    environment = {**places, "PATH": f"{directory}:{os.environ['PATH']}"}
    return subprocess.run([HOOK, "release", "n3", "fd00::3", *disks], env=environment, check=False).returncode


@pytest.fixture(params=[None, 127, 126, 1], ids=["whole", "missing", "denied", "failing"])
def filters(request: pytest.FixtureRequest, tmp_path: Path) -> None:
    """Break the filters that the hook can do without."""
    if request.param is not None:
        break_programs(tmp_path, set(FILTERS) - {"awk"}, request.param)


@pytest.mark.usefixtures("filters")
def test_only_the_lost_node_is_expired_and_only_if_it_has_the_image_open(tmp_path: Path) -> None:
    for client, (address, name, kind, file) in CLIENTS.items():
        (place := tmp_path / "clients" / client).mkdir(parents=True)
        (place / "info").write_text(f'clientid: 0x1\naddress: "{address}:712"\nname: "Linux NFSv4.2 {name}"\n')
        (place / "states").write_text(STATE.format(kind, file))
    program(tmp_path, "ssh", f'echo "$@" >>asked; exec {HOOK} expire')
    assert release(tmp_path, "/srv/my vms/web 1.img", "/srv/free/old web 1.img", "/dev/vg0/web") == 0
    assert (tmp_path / "asked").read_text() == "-o BatchMode=yes -- fd00::1 corolistener-storage expire\n"
    assert {each.parent.name: each.read_text() for each in tmp_path.glob("clients/*/ctl")} == {
        "by-name": "expire\n",
        "by-address": "expire\n",
    }
    assert release(tmp_path, "/srv/v3/web.img") == 1
    program(tmp_path, "ssh", "exit 255")
    assert release(tmp_path, "/srv/my vms/web 1.img") == 1


@given(file_names, printable_names)
def test_the_locks_end_on_any_share_behind_a_link(tmp_path_factory: pytest.TempPathFactory, share: str, image: str) -> None:
    directory = tmp_path_factory.mktemp("release")
    client = directory / "clients/1"
    client.mkdir(parents=True)
    (client / "info").write_text('name: "Linux NFSv4.2 n3"\n')
    (client / "states").write_text(STATE.format("open", image))
    point = f"{directory}/shares/{share}"
    (directory / "link").symlink_to(point)
    program(directory, "ssh", f"exec {HOOK} expire")
    assert release(directory, f"{directory}/link/{image}", more=b"nas:/a " + escaped(point) + b" nfs4 rw 0 0\n") == 0
    assert (client / "ctl").read_text() == "expire\n"


@pytest.mark.usefixtures("filters")
def test_only_an_instance_on_another_host_is_blocklisted(tmp_path: Path) -> None:
    owners = "vms/old) at=192.0.2.3 ;; vms/new) at=127.0.0.1 ;; *) exit 0 ;;"
    program(tmp_path, "rbd", f'case $4 in {owners} esac\necho "Locker ID Address"; echo "client.4 auto 139  $at:0/77"')
    program(tmp_path, "ceph", 'echo "$@" >>asked')
    assert release(tmp_path, "rbd:vms/old", "rbd:vms/new", "rbd:vms/free") == 0
    assert (tmp_path / "asked").read_text() == "osd blocklist add 192.0.2.3:0/77\n"


@in_each_way
@pytest.mark.parametrize(
    ("broken", "disk"),
    [
        ("awk", "/srv/my vms/a"),
        ("timeout", "/srv/my vms/a"),
        ("ssh", "/srv/my vms/a"),
        ("realpath", "/link"),
        ("rbd", "rbd:vms/a"),
        ("ip", "rbd:vms/a"),
        ("ceph", "rbd:vms/a"),
    ],
)
def test_a_release_fails_with_a_program_that_it_needs(tmp_path: Path, broken: str, disk: str, status: int) -> None:
    for name in ("ssh", "ceph", "ip"):
        program(tmp_path, name, ":")
    program(tmp_path, "rbd", 'echo "client.4 auto 139 v2:[2001:db8::3]:0/77"')
    assert release(tmp_path, disk) == 0
    break_programs(tmp_path, [broken], status)
    assert release(tmp_path, disk) == 1


@in_each_way
def test_broken_filters_hide_no_active_volume(tmp_path: Path, status: int) -> None:
    environment = {"PATH": break_programs(tmp_path, FILTERS, status)}
    program(tmp_path, "dmsetup", '[ "$1" = info ] && printf "%s\\n" vg/web/ vg/web/real vg2/db/ //')
    program(tmp_path, "lvm", '[ "$1" = lvs ] && printf "  %s\\n" /dev/vg/web /dev/vg/we "" || { echo in use >&2; exit 5; }')

    def call(*words: str) -> tuple[int, str]:
        done = subprocess.run([HOOK, *words], env=environment, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    assert call("status", "/dev/vg") == (0, "active /dev/vg/web\nreached /dev/vg\ninactive /dev/vg/we\n")
    assert call("deactivate", "/dev/vg/web", "/dev/vg/we") == (1, "/dev/vg/web: in use\n")
    for path in ("/dev/vg", "/dev/vg/", "/dev/-vg/a", "/dev/vg/a/b", "/dev/vg/a b", "vg/a"):
        assert call("activate", path) == (2, f"{path}: expected /dev/VG/LV\n")
    break_programs(tmp_path, ["dmsetup"], status)
    assert call("status", "/dev/vg")[0] == 1
    assert call("deactivate", "/dev/vg/we")[0] == 1


def test_the_hook_gets_the_disks_that_only_the_vm_writes(tmp_path: Path) -> None:
    text = b"""<domain><devices>
        <disk><source file='/srv/a b'/><backingStore><source file='/srv/base'/></backingStore></disk>
        <disk><source protocol='rbd' name='vms/a'/></disk><disk><source pool='nas' volume='c'/></disk><disk/>
        <disk><source file='/srv/iso'/><readonly/></disk><disk><source file='/srv/both'/><shareable/></disk>
    </devices></domain>"""
    hook = StorageHook(program(tmp_path, "hook", "printf '%s|' \"$@\" >asked; echo no route >&2; exit 1"), (), lambda: None)
    held = (NodeEntry(NodeId(3), "n3", "192.0.2.3"), Vm(VmName("a"), 1, 1))
    action = FreeDisks(Ticket(1), Until(RingId(NodeId(1), 1), Instant(0)), (held,))
    outcome = asyncio.run(
        hook.release_lost_nodes_disks(action, lambda _: exclusively_written_images(text, {"pool:nas": "/mnt"}))
    )
    assert (outcome.result, outcome.why.endswith("release: exit 1: no route")) == (Result.FAILED, True)
    assert (tmp_path / "asked").read_text() == "release|n3|192.0.2.3|/mnt/c|/srv/a b|rbd:vms/a|"
