"""A migration loses its last answer on real NFS and iSCSI (safety rules 53 and 54). The guest counts its writes."""

import pytest

from lab.rack.rack import Rack
from lab.rack.relay import relaying, route_migrations_through_relay
from lab.vms.test_last_answer import URI

on_nfs = pytest.mark.parametrize("founded", ["nfs4"], indirect=True)
on_both = pytest.mark.parametrize("founded", ["nfs4", "iscsi"], indirect=True)


@pytest.fixture(scope="module")
def founded(request):
    with Rack(request.param) as rack:
        rack.found()
        route_migrations_through_relay(rack)
        yield rack


@pytest.fixture
def move(founded):
    """Yield the rack, the source, the target, and the guest's boots so far."""
    source = founded.repair()
    founded.witness.forget()
    yield founded, source, next(node for node in founded.nodes if node is not source), founded.witness.counts.starts
    founded.witness.assert_no_step_back()


def virsh_migrate(target):
    return f"virsh migrate --live --tls web {URI.format(address=target.address())} tcp://{target.address()}"


@on_both
def test_the_guest_of_the_clusters_move_goes_on_at_the_source(move):
    rack, source, target, starts = move
    with relaying(rack, target, hold_s=3) as await_last_answer:
        assert not source.succeeds(f"corolistener vm migrate web --to {target.name}")
        await_last_answer()
    assert (rack.repair(), rack.witness.counts.starts) == (source, starts)


@on_nfs
def test_the_guest_of_a_users_migration_goes_on_at_the_target(move):
    rack, source, target, starts = move
    with relaying(rack, target, hold_s=1) as await_last_answer:
        source.succeeds(virsh_migrate(target))
        await_last_answer()
    rack.wait_for(lambda: rack.holder() is target, "the move ends on the target")
    assert (rack.repair(), rack.witness.counts.starts) == (target, starts)


@on_nfs
def test_the_guest_of_a_users_migration_boots_if_its_target_is_lost_meanwhile(move):
    rack, source, target, starts = move
    with relaying(rack, target, hold_s=600) as await_last_answer:
        source.sh(f"systemd-run {virsh_migrate(target)}")
        await_last_answer()
        target.power_off()
        rack.wait_for(lambda: rack.witness.counts.starts > starts, "the guest boots again")
    rack.repair()
    assert rack.witness.counts.starts == starts + 1


@pytest.mark.parametrize("founded", ["iscsi"], indirect=True)
def test_a_users_migration_on_a_lun_is_refused(move):
    rack, source, target, starts = move
    with relaying(rack, target, hold_s=0):
        assert "not known to lock" in source.sh(f"! {virsh_migrate(target)} 2>&1")
    assert (rack.repair(), rack.witness.counts.starts) == (source, starts)
