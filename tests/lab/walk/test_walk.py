"""A few walks with fixed seeds. scripts/walk plays fresh ones."""

import pytest

from lab.walk.walk import walking

pytestmark = pytest.mark.usefixtures("machine_can")


@pytest.mark.parametrize(("nodes", "seed"), [(2, 1), (2, 2), (3, 3)])
def test_ordinary_commands_in_a_random_order(nodes, seed):
    with walking(nodes) as walk:
        walk.play_random_bursts(seed, 10)
        walk.fail_every_host()
    assert not walk.findings


def test_the_judge_notices_what_no_step_explains():
    with walking(2) as walk:
        walk.model.vms["a"].known["title"] = "never set"
        walk.model.vms["b"].counts = walk.model.vms["b"].counts._replace(starts=0)
        walk.play("c: suspend")
    assert [each.split(": ")[2] for each in walk.findings] == ["a", "b"]


def test_a_destroy_just_after_a_migration_and_its_return_is_no_crash():
    with walking(2) as walk:
        walk.play("a: migrate n2; migrate n1; destroy | c: migrate n2; vmigrate n1+p; destroy")
    assert not walk.findings
