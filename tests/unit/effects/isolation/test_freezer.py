"""Only the cgroup of one VM is frozen, with all its threads."""

import os

import pytest

from corolistener.effects.isolation import freezer

SCOPE = r"machine.slice/machine-qemu\x2d2\x2dweb.scope"


@pytest.mark.parametrize("group", [SCOPE, f"{SCOPE}/libvirt", "machine/qemu-2-web.libvirt-qemu"])
@pytest.mark.parametrize("below", ["", "/emulator"])
def test_the_group_contains_the_processors(group, below):
    assert freezer.OF_A_VM.search(f"0::/{group}{below}\n")["group"] == group


def test_a_process_in_another_group_is_refused():
    with pytest.raises(OSError, match="no cgroup of its own"):
        freezer.freeze(os.getpid(), dry_run=True)
