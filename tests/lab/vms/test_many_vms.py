"""Three real daemons adopt 1,000 VMs of libvirt's test driver."""

import pytest

from lab.many_vms import many_vms
from lab.stories import noted


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.usefixtures("machine_can")
def test_all_are_adopted_with_a_bounded_number_of_threads():
    with many_vms(1000) as vms:
        vms.adopt()
        vms.assert_all_run_at_home()
        assert vms.most_threads <= 64
        assert not [line for node in vms.cluster.nodes for code in ("vm-failed", "vm-suspended") for line in noted(node, code)]
