"""Which pools the cluster depends on, without naming them."""

import pytest

from corolistener.core.model.vm import Vm
from corolistener.effects.vm.pool_use import PoolUse

DEFINITION = b"<domain><source file='/srv/iso/a.iso'/><source dev='/dev/mapper/vg0-web'/></domain>"
USED = [
    ("fs", "/srv/vms"),
    ("dir", "/srv/iso"),
    ("netfs", "/srv/templates"),
    ("logical", "/dev/vg0"),
    ("iscsi", "/dev/disk/by-path"),
]


@pytest.mark.parametrize(("kind", "path"), [*USED, ("fs", "/srv/vms/lun"), ("logical", "/dev/vg1")])
def test_a_pool_is_used_by_a_path_in_it(kind, path):
    use = PoolUse(["/srv/vms"], lambda name, definition: DEFINITION)
    pool = f"<pool type='{kind}'><name>p</name><target><path>{path}</path></target></pool>"
    assert use.is_pool_used(pool, [Vm("web", 1)]) == ((kind, path) in USED)
