"""A consequence is folded under its cause, and nothing else is."""

import pytest

from corolistener.cli.notify.texts import subject_line
from corolistener.cli.top import sections
from corolistener.diagnosis.causes import AMBIGUOUS, CAUSES, NEVER_SHORTENED, Circumstance, group_by_cause
from corolistener.diagnosis.debounce import Key
from corolistener.diagnosis.problems import find_problems
from corolistener.diagnosis.rule import LEVELS, RULES

from .examples import EXAMPLES, answers


def codes(given):
    return [[each["code"] for each in (group.cause, *group.consequences)] for group in group_by_cause(find_problems(given))]


def test_the_table_names_only_codes_that_exist():
    names = NEVER_SHORTENED.union(AMBIGUOUS, CAUSES, *(each for effects in CAUSES.values() for each in effects))
    assert {name.partition("/")[0] for name in names} - RULES.keys() == set(Circumstance)


def test_all_problems_at_once_are_each_shown_once_and_json_keeps_its_order():
    found = find_problems(answers(*EXAMPLES))
    shown = [each for group in group_by_cause(found) for each in (group.cause, *group.consequences)]
    assert sorted(map(id, shown)) == sorted(map(id, found))
    assert found == sorted(found, key=lambda each: LEVELS.index(each["level"]))


def test_the_last_resort_comes_last():
    ((first, *_, last),) = codes(answers("node-cut-off", "cannot-go-on-alone", "node-isolated"))
    assert (first, last) == ("node-cut-off", "cannot-go-on-alone")


def test_a_node_that_only_misses_the_others_does_not_blame_the_network():
    given = answers("node-cut-off")
    del given["nodes"][0]["disk_error"]
    assert codes(given) == [["no-quorum", "node-absent", "node-absent"]]


@pytest.mark.parametrize("code", ["vms-down", "vms-suspended", "failover-blocked", "storage-full", "heartbeat-disk-lost"])
@pytest.mark.parametrize("cause", ["proof-missing", "storage-failed"])
def test_a_problem_with_another_reason_or_on_another_node_stands_alone(cause, code):
    assert codes(answers(cause, code)) == [[cause], [code]]


@pytest.mark.parametrize("code", ["vms-unprotected", "vms-unmanaged", "vms-pinned"])
def test_an_unprotected_vm_is_the_consequence_of_no_other_problem(code):
    found = find_problems(answers(*(each for each in EXAMPLES if not each.startswith("vms-")), code))
    assert [each["cause"] for each in found if each["code"] == code] == [None]


def test_a_node_without_a_hypervisor_takes_no_room_into_its_maintenance():
    given = answers("maintenance", "no-room-for-failover")
    for each in given["vms"]["nodes"]:
        each["hypervisor"] = each["maintenance"] is None
    assert codes(given) == [["no-room-for-failover"], ["maintenance"]]


@pytest.mark.parametrize(("stale", "cause"), [(2, "mirror-behind"), (3, "node-absent")])
def test_an_absent_node_explains_only_its_own_stale_copy(stale, cause):
    given = answers("node-absent", "mirror-behind")
    current, behind = given["mirrors"][0]["copies"]
    current["node"] = 1
    behind["node"] = stale
    given["failover"]["losses"] = [{"lose": [1], "gaps": [{"why": "mirror-behind", "nodes": [1]}]}]
    assert [group[0] for group in codes(given) if "failover-blocked" in group] == [cause]


def test_a_consequence_that_is_worse_than_its_cause_keeps_its_level_and_its_remedy():
    (group,) = group_by_cause(find_problems(answers("maintenance", "no-room-for-failover")))
    assert (group.cause["code"], group.level) == ("maintenance", "warning")
    assert "plan --any 1" in list(group.text_lines())[-1]


def test_the_subject_of_a_mail_names_the_cause_and_does_not_count_its_consequences():
    found = find_problems(answers("cannot-be-master", "no-master", "storage-full"))
    keys = [str(Key.from_problem(each)) for each in found]
    assert subject_line(found, keys) == "error (and 1 more): gamma cannot become master: it has no device"


def test_a_storage_that_no_member_reaches_is_shown_first_where_vms_use_it():
    given = answers("storage-failed")
    used = given["health"]["storages"][0] | {"reached_by": []}
    unused = used | {"node": 1, "vms": [], "count": 0}
    given["health"]["storages"] = [unused, used]
    (group,) = group_by_cause(find_problems(given))
    assert group.cause["node"] == used["node"] != unused["node"]


def test_top_gives_a_coming_reset_a_row_of_its_own():
    given = answers("node-cut-off", "reset-coming")
    _, reset, _ = sections._problem_rows(given | {"problems": find_problems(given)})
    assert "will be reset" in reset.text
    assert reset.level == "error"
