"""Tests the netlink requests that add and remove an address, against a real kernel."""

import errno
import os
from ipaddress import ip_address

import pytest
from pyroute2.netlink.rtnl.ifaddrmsg import ifaddrmsg

from corolistener.core.model.config import CloudAddress
from corolistener.effects.addresses.changes import Changes, Verb
from unit.effects.conftest import BOTH, FOUR, Segment, hold, opened

PLENTY = 20_000


def index(segment: Segment) -> int:
    return int(segment.node.show("link", "show", "dev", "vmbr0")[0]["ifindex"])


@BOTH
def test_the_kernel_does_it_and_refuses_it_with_its_reason(segment: Segment, cloud: CloudAddress) -> None:
    ip, device = ip_address(cloud.ip), index(segment)

    def story() -> None:
        requests = Changes()
        requests.open()
        with pytest.raises(OSError, match=r"(?i)prefix length") as caught:
            requests.change_address(Verb.ADD, device, ip, 129)
        assert caught.value.errno == errno.EINVAL, "the kernel's own words, and not the general ones"
        requests.change_address(Verb.ADD, device, ip, cloud.prefix)
        assert segment.node.addresses("vmbr0") == [(cloud.ip, cloud.prefix)]
        refused = [
            (errno.EEXIST, Verb.ADD, device, cloud.prefix),
            (errno.ENODEV, Verb.ADD, 9999, cloud.prefix),
            (errno.EADDRNOTAVAIL, Verb.REMOVE, device, cloud.prefix - 1),
        ]
        for code, verb, where, prefix in refused:
            with pytest.raises(OSError) as caught:
                requests.change_address(verb, where, ip, prefix)
            assert caught.value.errno == code
            assert caught.value.strerror
        requests.change_address(Verb.REMOVE, device, ip, cloud.prefix)
        assert segment.node.addresses("vmbr0") == []
        requests.close()

    segment.node.call(story)


def test_an_answer_that_is_lost_is_a_failure_and_the_next_request_is_answered(segment: Segment) -> None:
    ip, device = ip_address(FOUR.ip), index(segment)

    def story() -> None:
        requests = Changes()
        requests.open()
        unread = ifaddrmsg()
        unread["header"].update(type=Verb.REMOVE.value[0], flags=1)
        unread.encode()
        for _ in range(PLENTY):
            requests._netlink.socket.send(unread.data)
        with pytest.raises(OSError, match="No buffer space"):
            requests.change_address(Verb.ADD, device, ip, 32)
        with pytest.raises(FileExistsError):
            requests.change_address(Verb.ADD, device, ip, 32)
        requests.close()

    segment.node.call(story)


def test_a_broken_socket_fails_one_request(segment: Segment) -> None:
    async def story() -> None:
        async with opened(FOUR) as (effect, _):
            os.close(effect._links._changes._netlink.socket.detach())
            with pytest.raises(Exception, match="Bad file descriptor"):
                await effect.perform(hold(FOUR))
            await effect.perform(hold(FOUR))
            assert segment.node.addresses("vmbr0") == [(FOUR.ip, FOUR.prefix)]

    segment.node.run(story())
