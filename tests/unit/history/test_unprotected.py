"""The lists of VMs without a row: marks, dismissals, and the lists of absent hosts."""

from msgspec.structs import replace

from corolistener.history.unprotected import HostLists, Hosts
from corolistener.wire.unprotected import CRASH, VMS_MOST, Domain, decode, encode

RUNS = Domain("scratch", "u1", "running")
OFF = replace(RUNS, state="off")
FAILED = replace(OFF, down=CRASH)
BOTH = Hosts([1, 2, 3], [1, 2], [])
WITHOUT_N1 = Hosts([1, 2, 3], [2, 3], [1])


def shown(lists, hosts=BOTH, ledger=()):
    return [(row["node"], row["state"], row["down"]) for row in lists.rows(hosts, lambda uuid: uuid in ledger)]


def tell(sender, messages, lists, members):
    for each in messages:
        lists.on_message(sender, decode(encode(each)), members)


def pair():
    n1 = HostLists(1, "boot-a", [])
    n2 = HostLists(2, "boot-x", [])
    tell(1, [n1.update_own_list([RUNS])], n2, {1, 2})
    return n1, n2


def test_a_vm_is_down_from_the_loss_of_its_host_until_it_runs():
    n1, n2 = pair()
    assert shown(n2, WITHOUT_N1) == [(1, "running", "host")]
    for boot in ("boot-b", "boot-c"):
        n1 = HostLists(1, boot, n1.messages())
        tell(1, [n1.update_own_list([OFF])], n2, {1, 2})
        assert shown(n1) == shown(n2) == [(1, "off", "host")]
    tell(1, [n1.update_own_list([RUNS]), n1.update_own_list([OFF])], n2, {1, 2})
    assert shown(n2) == [(1, "off", "")]


def test_of_two_stopped_definitions_the_one_that_has_run_last_counts():
    n1, n2 = pair()
    tell(2, [n2.update_own_list([RUNS])], n1, {1, 2})
    tell(1, [n1.update_own_list([OFF])], n2, {1, 2})
    tell(2, [n2.update_own_list([OFF])], n1, {1, 2})
    assert shown(n1) == shown(n2) == [(2, "off", "")]
    tell(1, [n1.update_own_list([RUNS]), n1.update_own_list([OFF])], n2, {1, 2})
    assert shown(n1) == shown(n2) == [(1, "off", "")]


def test_the_target_of_a_failed_migration_has_not_run():
    n1, n2 = pair()
    tell(2, [n2.update_own_list([replace(RUNS, state="paused")]), n2.update_own_list([OFF])], n1, {1, 2})
    assert shown(n2, WITHOUT_N1) == [(1, "running", "host")]
    tell(1, [n1.update_own_list([OFF])], n2, {1, 2})
    assert shown(n2) == [(1, "off", "")]


def test_a_stop_while_only_the_daemon_was_away_is_no_problem():
    n1 = HostLists(1, "boot-a", pair()[0].messages())
    n1.update_own_list([OFF])
    assert shown(n1) == [(1, "off", "")]


def test_a_host_that_returns_learns_of_a_dismissal():
    n1, n2 = pair()
    tell(2, n2.dismissals_for(n2.rows(WITHOUT_N1, lambda uuid: False)[0]), n2, {2})
    assert shown(n2, WITHOUT_N1) == [(1, "off", "")]
    n1 = HostLists(1, "boot-b", n1.messages())
    tell(1, [n1.update_own_list([OFF])], n2, {1, 2})
    tell(2, n2.messages(), n1, {1, 2})
    assert shown(n1) == shown(n2) == [(1, "off", "")]
    tell(1, [n1.update_own_list([OFF])], n2, {1, 2})
    assert n2.messages() == n1.messages() == [n1.list_of(1)]


def test_a_failed_start_is_no_crash_and_a_dismissal_hides_no_later_crash():
    n1 = HostLists(1, "boot-a", [])
    n1.update_own_list([OFF])
    n1.update_own_list([FAILED])
    assert shown(n1) == [(1, "off", "")]
    for _ in range(2):
        n1.update_own_list([RUNS])
        n1.update_own_list([FAILED])
        assert shown(n1) == [(1, "off", "crash")]
        tell(1, n1.dismissals_for(n1.rows(BOTH, lambda uuid: False)[0]), n1, {1})
        n1.update_own_list([FAILED])
        assert shown(n1) == [(1, "off", "")]


def test_a_daemon_that_joins_gets_the_newest_list_of_an_absent_host():
    n1, n2 = pair()
    old = n1.list_of(1)
    tell(1, [n1.update_own_list([OFF])], n2, {1, 2})
    n3 = HostLists(3, "boot-y", [old])
    tell(2, [*n2.messages(), old], n3, {2, 3})
    assert shown(n3, WITHOUT_N1) == [(1, "off", "")]


def test_a_vm_is_listed_once_and_not_beside_its_row():
    _, n2 = pair()
    n2.update_own_list([OFF])
    assert shown(n2) == [(1, "running", "")]
    assert shown(n2, ledger={"u1"}) == []
    n2.update_own_list([RUNS])
    assert shown(n2, WITHOUT_N1) == [(2, "running", "")]
    assert shown(n2) == [(1, "running", ""), (2, "running", "")], "two instances are two rows"


def test_a_removed_host_leaves_no_vms_to_its_successor():
    _, n2 = pair()
    n2.forget_removed_hosts([2])
    assert n2.messages() == []


def test_a_long_list_keeps_the_vms_that_run():
    n1 = HostLists(1, "boot-a", [])
    found = n1.update_own_list([*(Domain(f"a{at}", str(at), "off") for at in range(VMS_MOST)), RUNS])
    assert (found.vms[0], found.omitted) == (replace(RUNS, run=1), 1)
