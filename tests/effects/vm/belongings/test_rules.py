"""libvirt's events about a revert and the reads of the definition come in any order, and seconds apart on a busy host."""

import pytest

from corolistener.effects.vm.belongings.rules import RuleMemory
from corolistener.effects.vm.domain_xml import VM, rules_of


def definition(priority):
    return f"<domain><name>db</name><metadata><c:vm xmlns:c='{VM}' priority='{priority}'/></metadata></domain>".encode()


SET, SNAPSHOT, EDITED = (rules_of(definition(priority)) for priority in (7, 3, 5))


@pytest.fixture
def memory():
    rules = RuleMemory()
    assert not rules.lost("db", "uuid", SET, 0)
    return rules


def test_a_slow_revert_keeps_the_rules(memory):
    memory.reverted("db", 100)
    assert not memory.lost("db", "uuid", SET, 100)  # a read that began before the event
    assert memory.lost("db", "uuid", SNAPSHOT, 160) == SET
    memory.confirm("db", SNAPSHOT)
    memory.reverted("db", 200)
    assert memory.lost("db", "uuid", SNAPSHOT, 260) == SET


def test_a_read_may_overtake_the_event(memory):
    assert not memory.lost("db", "uuid", SNAPSHOT, 100)
    memory.reverted("db", 101)
    assert memory.lost("db", "uuid", SNAPSHOT, 101) == SET


def test_an_edit_counts_before_and_after_a_revert(memory):
    assert not memory.lost("db", "uuid", EDITED, 50)
    memory.reverted("db", 100)
    assert memory.lost("db", "uuid", SNAPSHOT, 100) == EDITED
    memory.confirm("db", EDITED)
    assert not memory.lost("db", "uuid", SET, 101)
    assert memory.lost("db", "uuid", "", 102) == SET
