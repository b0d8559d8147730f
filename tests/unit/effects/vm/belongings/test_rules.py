"""libvirt's events about a revert and the reads of the definition come in any order, and seconds apart on a busy host."""

import pytest

from corolistener.effects.vm.belongings.rules import RuleMemory
from corolistener.effects.vm.domain_xml import VM, extract_rules_element


def definition(priority):
    return f"<domain><name>db</name><metadata><c:vm xmlns:c='{VM}' priority='{priority}'/></metadata></domain>".encode()


SET, SNAPSHOT, EDITED = (extract_rules_element(definition(priority)) for priority in (7, 3, 5))


@pytest.fixture
def memory():
    rules = RuleMemory()
    assert not rules.record_and_find_lost_rules("db", "uuid", SET, 0)
    return rules


def test_a_slow_revert_keeps_the_rules(memory):
    memory.on_snapshot_revert("db", 100)
    assert not memory.record_and_find_lost_rules("db", "uuid", SET, 100)  # a read that began before the event
    assert memory.record_and_find_lost_rules("db", "uuid", SNAPSHOT, 160) == SET
    memory.end_revert_if_restored("db", SNAPSHOT)
    memory.on_snapshot_revert("db", 200)
    assert memory.record_and_find_lost_rules("db", "uuid", SNAPSHOT, 260) == SET


def test_a_read_may_overtake_the_event(memory):
    assert not memory.record_and_find_lost_rules("db", "uuid", SNAPSHOT, 100)
    memory.on_snapshot_revert("db", 101)
    assert memory.record_and_find_lost_rules("db", "uuid", SNAPSHOT, 101) == SET


def test_an_edit_counts_before_and_after_a_revert(memory):
    assert not memory.record_and_find_lost_rules("db", "uuid", EDITED, 50)
    memory.on_snapshot_revert("db", 100)
    assert memory.record_and_find_lost_rules("db", "uuid", SNAPSHOT, 100) == EDITED
    memory.end_revert_if_restored("db", EDITED)
    assert not memory.record_and_find_lost_rules("db", "uuid", SET, 101)
    assert memory.record_and_find_lost_rules("db", "uuid", "", 102) == SET
