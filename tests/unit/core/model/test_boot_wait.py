"""How long boot waits can delay the VMs that start together."""

from corolistener.core.model import boot_wait
from corolistener.core.model.vm import Vm


def test_the_longest_waits_of_earlier_orders_add_up() -> None:
    given = ((5, 600), (-1, 30), (-1, 90), (0, 0), (2, 10))
    vms = [boot_wait.with_seconds(Vm("vm", 1, start_order=order), seconds) for order, seconds in given]
    assert boot_wait.longest_delays_s(vms) == {-1: 0, 0: 90, 2: 90, 5: 100}
