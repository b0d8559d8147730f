"""A VM whose TPM state its user has put on the share. libvirt deletes such state readily, and the cluster has no copy of it."""

import contextlib
import shutil
from pathlib import Path

import pytest

from lab import disk
from lab.hypervisor import domain_xml
from lab.install.test_everyday import shell_on
from lab.machine import SHARED
from lab.stories import noted
from lab.uefi_guest import TPM, allow_tpms
from lab.vm_stories import vms
from lab.waiting import wait_for

STATES = "/var/lib/libvirt/swtpm"
LINKED = f"ln -sT {SHARED}/tpm {STATES}"
"""libvirt does not know that this is a share, as with GPFS or Lustre."""
MOUNTED = f"mkdir {STATES}; {disk.PYTHON} -I {Path(__file__).parents[1]}/share_server.py {SHARED}/tpm {STATES}"
NEWER_SWTPM = r"""#!/bin/bash
case "$*" in *--print-capabilities*) /dev/shm/swtpm "$@" | sed 's/"cmdarg-/"cmdarg-migration", &/'; exit ;; esac
while (($#)); do
    if [ "$1" = --migration ]; then shift; else words+=("$1"); fi
    shift
done
exec -a swtpm /dev/shm/swtpm "${words[@]}"
"""
"""Claims the option of swtpm 0.8 that hands the lock over. The locks of MOUNTED need no such thing."""


@pytest.fixture(autouse=True)
def can(machine_can):
    if why := disk.cannot():
        pytest.skip(f"no shared disk here: {why}")
    if not shutil.which("swtpm_setup"):
        pytest.skip("no TPMs here: scripts/setup everyday")


@contextlib.contextmanager
def win_on_n3(share, newer_swtpm=False):
    def furnish(cluster):
        (cluster.storage.directory / "tpm").mkdir()
        for node in cluster.nodes:
            allow_tpms(node)
            shell_on(node)(share)
            if newer_swtpm:
                node.path("/tmp/swtpm").write_text(NEWER_SWTPM)
                shell_on(node)("cp /usr/bin/swtpm /dev/shm; chmod 755 /tmp/swtpm; mount --bind /tmp/swtpm /usr/bin/swtpm")

    declared = [SHARED, STATES] if share == MOUNTED else [SHARED]
    with vms(before=furnish, timers={"token": 3000, "coefficient": 0}, vms={"shared_storage": declared}) as made:
        made.cluster.storage.create_image("win")
        n3 = made.node(3)
        n3.hypervisor.define("win", domain_xml("win").replace("</devices>", f"{TPM}</devices>"))
        n3.hypervisor.virsh("start", "win")
        made.cared_for("win")
        yield made


def keys(made):
    """Return the beginning of the endorsement key of each TPM on the share."""
    states = made.cluster.storage.directory.glob("tpm/*/tpm2/tpm2-00.permall")
    return [each.read_bytes().split(bytes.fromhex("0282010100"))[1][:30] for each in states]


def test_the_dry_run_and_the_migration_agree_and_the_vm_fails_over():
    with win_on_n3(LINKED) as made:
        n1, n2, n3 = made.on
        (key,) = keys(made)
        planned = n1.cli("drain", "n3", "--dry-run", check=False).stdout
        done = n1.cli("vm", "migrate", "win", "--to", "n2", check=False)
        assert keys(made) == [key]
        assert (done.returncode == 0) is ("cannot be migrated" not in planned), done.stderr
        assert done.returncode == 0 or "its TPM state is on a share" in done.stderr

        lost = made.runs_on("win", n2, n3)
        assert lost.hypervisor.ask("migrate", "--live", "--unsafe", "--suspend", "win", "qemu+tcp://n1/system").returncode
        lost.power_off()
        node = made.runs_on("win", *made.on)
        assert keys(made) == [key]

        other = next(each for each in made.on if each is not node)
        other.cli("vm", "stop", "win", "--force")
        other.cli("vm", "start", "win", "--on", other.name)
        wait_for(lambda: noted(node, "vm-leftover-cleared"), "the former node has undefined it")
        assert keys(made) == [key]


def test_neither_a_failed_nor_a_completed_migration_deletes_the_state():
    with win_on_n3(MOUNTED, newer_swtpm=True) as made:
        n1, n2, n3 = made.on
        (key,) = keys(made)
        n1.cli("vm", "stop", "win", "--force")  # at the first start, libvirt takes the missing directory on FUSE for local
        n1.cli("vm", "start", "win", "--on", "n3")
        assert "cannot be migrated" not in n1.cli("drain", "n3", "--dry-run").stdout
        n2.run(["chmod", "500", "/run/vm"])  # QEMU ends there, after its swtpm has started
        assert "Permission denied" in n1.cli("vm", "migrate", "win", "--to", "n2", check=False).stderr
        assert keys(made) == [key]
        made.runs_on("win", n3)
        n2.cli("vm", "migrate", "win", "--to", "n1")
        made.runs_on("win", n1)
        wait_for(lambda: not n3.hypervisor.states(), "the source has undefined it")
        assert keys(made) == [key]
