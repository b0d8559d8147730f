"""A migration loses its last answer on real NFS (safety rules 53 and 54). test_storages.py has iSCSI."""

from lab.rack.nfs_story import Before
from lab.rack.relay import relaying, route_migrations_through_relay
from lab.vms.test_last_answer import URI


def lose_the_last_answer_of_a_move(rack):
    """The guest must go on at the source."""
    before = Before(rack)
    target = before.others[0]
    with relaying(rack, target, hold_s=3) as await_last_answer:
        assert not before.holder.succeeds(f"corolistener vm migrate web --to {target.name}")
        await_last_answer()
    before.assert_unharmed()
    assert rack.holder() is before.holder


def test_the_guest_of_the_clusters_move_goes_on_at_the_source(recipe):
    route_migrations_through_relay(recipe)
    lose_the_last_answer_of_a_move(recipe)
    recipe.nodes[0].sh("corolistener settings unset vms.migrate_uri --restart")


def test_the_guest_of_a_users_migration_goes_on_at_the_target(recipe):
    before = Before(recipe)
    (target,) = before.others
    with relaying(recipe, target, hold_s=1) as await_last_answer:
        before.holder.succeeds(
            f"virsh migrate --live --tls web {URI.format(address=target.address())} tcp://{target.address()}"
        )
        await_last_answer()
    recipe.wait_for(lambda: recipe.holder() is target, "the move ends on the target")
    before.assert_unharmed()
    assert recipe.holder() is target
