"""In which state a copy attaches, and when its host may go on through the peer."""

from dataclasses import replace

from corolistener.core.mirrors import trust
from corolistener.core.mirrors.trust import Metadata
from corolistener.core.model.mirrors import Disk

from .test_rules import GOOD, PAIRED, SERVED

EQUAL = Metadata(disk=Disk.CONSISTENT, connected=True, peer_outdated=False, leads=False, crashed=True)
AHEAD = replace(EQUAL, leads=True)
FEEDING = replace(AHEAD, peer_outdated=True)


def test_only_a_copy_that_has_gone_on_alone_attaches_up_to_date():
    assert trust.disk_state_at_attach(AHEAD) is Disk.UP_TO_DATE
    assert trust.disk_state_at_attach(replace(FEEDING, connected=False)) is Disk.UP_TO_DATE
    assert trust.disk_state_at_attach(EQUAL) is Disk.CONSISTENT
    assert trust.disk_state_at_attach(FEEDING) is Disk.OUTDATED
    assert trust.disk_state_at_attach(replace(AHEAD, disk=Disk.OUTDATED)) is Disk.OUTDATED


def test_the_named_one_of_two_crashed_primaries_is_the_source():
    named = trust.metadata_for_attach(EQUAL, named=True)
    assert named.leads
    assert trust.disk_state_at_attach(named) is Disk.OUTDATED
    assert trust.metadata_for_attach(EQUAL, named=False) == EQUAL


def test_a_waiting_write_gets_only_a_disk_on_which_it_is_repeated():
    assert trust.may_attach_alone(AHEAD, requests_wait=True)
    assert trust.may_attach_alone(FEEDING, requests_wait=False)
    assert not trust.may_attach_alone(FEEDING, requests_wait=True)
    assert not trust.may_attach_alone(EQUAL, requests_wait=False)


def test_the_mark_is_set_only_on_sure_knowledge():
    assert trust.may_rely_on_peer(PAIRED, before=False)
    assert not trust.may_rely_on_peer(GOOD, before=True)
    assert not trust.may_rely_on_peer(replace(GOOD, awaits_handler=True), before=True)
    assert not trust.may_rely_on_peer(SERVED, before=True)
    assert trust.may_rely_on_peer(replace(SERVED, primary=True), before=False)
    for unsure in (replace(PAIRED, disk=Disk.UNKNOWN), replace(PAIRED, permit=True)):
        assert not trust.may_rely_on_peer(unsure, before=False)
        assert trust.may_rely_on_peer(unsure, before=True)
