"""What is in the gate: unit tests, one of many seeds, most simulated stories, and some on real nodes. The rest is `long`.

An entry of STORIES is a file of tests/lab without `test_`, alone or with the names of tests.
A parameter can still be marked `long`.

`python tests/gate.py unit|simulator|lab` prints the files of that part's first tests, so that no others are collected.
`python tests/gate.py debian-13` prints the tests that also run there.
"""

import functools
import os
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
FRESH = os.environ.get("FRESH_SEEDS") == "1"
FIRST_STORIES = {
    "corolistener": ["takeover the_masters_node_dies"],
    "cman": ["votes a_converted_cluster_starts_and_is_administered"],
    "cxm": ["vms a_node_is_killed_and_its_agent_proves_it"],
    "xapi": ["xapi the_master_is_cut_off_and_a_slave_takes_over"],
}
"""The stories that `scripts/test` plays: one for each system whose work corolistener does."""
STORIES = {
    **FIRST_STORIES,
    "bindings": ["bindings", "bindings_cmap"],
    "keeper": ["keeper", "service_once the_master_is_cut_off_and_its_daemon_hangs"],
    "hold": ["hold vms_outlive_all_daemons_until_a_host_is_cut_off"],
    "command line": ["cli list"],
    "corosync.conf": ["config push", "pull with_pull_it_joins"],
    "nodelist": ["leave a_removed_nodes_fence_agents_reach_no_successor"],
    "namesakes at qnetd": [
        "qdevice a_namesake_gets_no_place_at_qnetd an_init_without_a_vote_stops_the_client_that_it_has_started",
    ],
    "installation": ["init three_fresh_machines"],
    "a user's migration": ["user_migrations the_vm_keeps_its_definition_and_fails_over"],
    "watchdog": ["vms the_agent_hangs_and_the_watchdogs_deadline_proves_it"],
    "lease": ["vms a_link_is_cut_and_the_lost_side_suspends_before_the_others_start"],
    "requests about VMs": [
        "vms_requests a_node_is_drained_and_its_vms_do_not_notice",
        "vms_requests libvirts_hook_refuses_a_vm_that_is_started_by_hand_on_the_wrong_node",
    ],
    "database": ["database_hook the_primary_moves_in_order_and_loses_nothing"],
    "upgrade": ["upgrade an_old_node_dies_in_the_middle_of_an_upgrade a_cold_upgrade_keeps_everything"],
    "a daemon that is too old": ["too_old a_downgraded_node_is_named_and_joins_after_its_upgrade"],
    "the demo": ["scripts the_tutorial_shows_what_happens mistakes_cost_one_line"],
    "the lab's witness": ["hypervisor the_witness_catches_a_vm_that_runs_twice"],
}
PURE = {
    "unit": (
        "project/test_owners.py",
        "project/test_rooms.py",
        "project/test_tidy.py",
        "released/test_messages.py",
        "unit/confchange/test_majority.py",
        "unit/core/configuration",
        "unit/core/disk",
        "unit/core/fencing",
        "unit/core/ledger",
        "unit/core/mastership",
        "unit/core/membership",
        "unit/core/mirrors",
        "unit/core/model",
        "unit/core/recovery",
        "unit/core/vms",
        "unit/coroconf",
        "unit/engine",
        "unit/tables",
        "unit/wire/test_ring.py",
        "unit/wire/test_rows.py",
        "unit/wire/test_values.py",
    ),
    "simulator": ("scenarios/test_checkers_bite.py", "scenarios/test_stories.py"),
}
"""The other tests of `scripts/test`. They need only `scripts/setup tools`. Of the stories, it plays each folder's shortest."""
SLOW_STORIES = set((TESTS / "scenarios/slow-stories").read_text().split())
"""These compute for more than a second, and are `long`."""
ON_DEBIAN_13 = (
    "lab/install/test_readme.py",
    "lab/install/test_everyday.py::test_the_whole_day",
    "lab/install/test_cockpit.py::test_everyday_work_needs_no_shell",
    "lab/install/test_package.py::test_a_webhook_may_have_a_plain_private_authority",
)


def _named(stories: dict[str, list[str]]) -> set[tuple[str, str]]:
    return {
        (f"test_{file}.py", f"test_{name}" if name else "")
        for entries in stories.values()
        for file, *names in map(str.split, entries)
        for name in names or [""]
    }


IN_GATE = _named(STORIES)
IN_FIRST = _named(FIRST_STORIES)
GUESTS = {
    f"test_{each}.py"
    for each in ("network_guest", "shutdown_systemd", "watchdog_guest", "watchdog_orders", "watchdog_systemd", "xen_hosts")
}


def first_in_gate(values: Iterable[object], count: int = 1) -> list[object]:
    """Return parameters that repeat one test, such as seeds. The gate runs only the first `count`."""
    return [pytest.param(value, marks=[pytest.mark.long] * (place >= count)) for place, value in enumerate(values)]


def examples(most: int) -> int:
    """Return how many examples a property test draws. The gate draws a quarter."""
    return most if FRESH or os.environ.get("ALL_EXAMPLES") else most // 4


def mark(item: pytest.Function) -> None:
    """Mark a test of tests/lab with `hosts` and `long`, where they apply."""
    file = item.path.name
    if file in GUESTS or item.path.is_relative_to(TESTS / "lab/rack") or {"rack", "package"} & set(item.fixturenames):
        item.add_marker("hosts")
    if not {(file, ""), (file, item.originalname)} & IN_GATE:
        item.add_marker("long")


@functools.cache
def _shortest_story(folder: Path) -> Path:
    return min(folder.glob("*.txt"), key=lambda story: (story.stat().st_size, story))


def is_first(item: pytest.Function) -> bool:
    """Return whether a test of the gate belongs to its first part, `scripts/test`."""
    path = item.path.relative_to(TESTS)
    if path.is_relative_to("lab"):
        return (path.name, item.originalname) in IN_FIRST
    if path == Path("scenarios/test_stories.py"):
        story = item.callspec.params["path"]
        return story == _shortest_story(story.parent)
    return f"{path}/".startswith(tuple(f"{each}/" for files in PURE.values() for each in files))


def files_of(part: str) -> list[Path]:
    """Return the files and folders that hold the first tests of this part, or the tests for Debian 13."""
    if part in PURE:
        return [TESTS / each for each in PURE[part]]
    if part == "debian-13":
        return [TESTS / each for each in ON_DEBIAN_13]
    return [path for file, _ in sorted(IN_FIRST) for path in TESTS.glob(f"lab/*/{file}")]


if __name__ == "__main__":
    print(*map(os.path.relpath, files_of(sys.argv[1])))
