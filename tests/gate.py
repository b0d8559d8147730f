"""What is in the gate: a few of many repetitions, and at least one story on real nodes for each capability. The rest is `long`.

An entry of STORIES is a file of tests/lab without `test_`, alone or with the names of tests.
A parameter can still be marked `long`.
"""

import os
from collections.abc import Iterable
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
FRESH = os.environ.get("FRESH_SEEDS") == "1"
STORIES = {
    "bindings": ["bindings", "bindings_cmap"],
    "votequorum": ["bindings_votequorum info_of_nodes a_quorum_device_makes_quorum_while_it_is_polled"],
    "corosync's own verdict on a file": ["oracle"],
    "takeover": [
        "takeover the_masters_node_dies a_planned_stop_hands_over kill_9_of_the_masters_daemon",
        "ability an_heir_that_cannot_write_is_passed_over",
    ],
    "cloud IP": ["world somebody_removes_the_address an_ipv6_cloud_ip"],
    "corosync's synchronisation": ["synchronisation"],
    "watching": ["watched a_service_is_restarted_twice_and_then_moves one_of_two_ring_links_is_down"],
    "quorum": ["claims the_smaller_part_of_a_cold_start_does_nothing"],
    "service": ["service_bounds without_good_settings_the_daemon_lets_go_and_says_so"],
    "keeper": ["service_once the_master_is_cut_off_and_its_daemon_hangs"],
    "hold": ["hold vms_outlive_all_daemons_until_a_host_is_cut_off", "keeper"],
    "drift": ["drift a_snapshot_on_a_held_host_keeps_its_vm_from_the_old_image"],
    "command line": ["cli list status check_on_healthy_nodes misuse"],
    "corosync.conf": ["config push show_diff_log_revert a_node_is_lost_after_a_push", "pull with_pull_it_joins"],
    "nodelist": ["nodes a_fourth_node", "leave a_node_is_removed_for_good a_removed_nodes_fence_agents_reach_no_successor"],
    "namesakes at qnetd": [
        "qdevice a_namesake_gets_no_place_at_qnetd an_init_without_a_vote_stops_the_client_that_it_has_started",
    ],
    "a leave beside hung processes": [
        "frozen_corosync leave_ends_and_forgets_nothing leave_waits_for_a_daemon_that_has_no_socket",
    ],
    "installation": ["init three_fresh_machines a_cluster_for_vms_alone", "import a_running_cluster_is_taken_over"],
    "key rotation": ["rotate a_node_that_dies_with_the_new_key_comes_back_and_continues_the_rotation"],
    "ledger": [
        "ledger a_panic_outlives_a_loss_of_all_power_and_is_ended_by_a_human",
        "backup a_restored_state_directory_makes_no_vm_forgotten",
    ],
    "a lost majority": ["recover one_of_three_nodes_goes_on_by_the_operators_word"],
    "fence agents": ["fence", "fence_ipmi a_node_with_two_power_supplies_is_off_only_when_both_are"],
    "the disk as arbiter": ["arbiter a_split_has_one_winner_that_suspends_nothing"],
    "xapi": ["xapi the_master_is_cut_off_and_a_slave_takes_over"],
    "watchdog of an idle node": ["idle_node"],
    "definitions of VMs": [
        "vms_definitions an_edit_of_a_stopped_vm_is_kept_and_a_leftover_is_not",
        "vms_definitions a_transient_vm_migrates_and_fails_over",
    ],
    "belongings of VMs": ["belongings variables_and_tpm_follow_the_vm records_and_rules_follow_the_vm"],
    "everyday libvirt": ["everyday a_short_day"],
    "a quiet day": ["quiet a_warning_fails_unless_it_is_expected"],
    "a share that comes late": ["late_share a_share_of_fstab_is_mounted_when_its_server_is_back"],
    "an announced restart": ["update"],
    "owners of images": ["ownership"],
    "a damaged corosync.conf": ["damaged_file a_reload_of_a_damaged_file_fences_no_node"],
    "a user's migration": ["user_migrations the_vm_keeps_its_definition_and_fails_over"],
    "late migration": ["late_calls a_migration_arrives_on_a_node_that_was_fenced_and_has_booted"],
    "proofs": [
        "vms a_node_is_killed_and_its_agent_proves_it the_agent_hangs_and_the_watchdogs_deadline_proves_it",
        "vms without_a_proof_nothing_starts_until_an_operator_confirms",
    ],
    "heartbeat disk": ["disk a_node_that_is_cut_off_gives_its_vm_up_through_the_disk"],
    "an ordinary bad day": ["bad_day the_only_cable_of_a_node_is_pulled"],
    "drill": ["drill a_node_passes_and_its_vm_does_not_notice"],
    "two nodes": ["two_nodes the_master_dies"],
    "lease": ["vms a_link_is_cut_and_the_lost_side_suspends_before_the_others_start"],
    "requests about VMs": [
        "vms_requests a_node_is_drained_and_its_vms_do_not_notice a_vm_is_relocated_stopped_and_started",
        "vms_requests libvirts_hook_refuses_a_vm_that_is_started_by_hand_on_the_wrong_node",
    ],
    "gentle stops": ["stops"],
    "networks of libvirt": ["networks a_network_counts_as_its_device"],
    "whether libvirt would migrate": ["would_migrate a_target_that_refuses_the_connection"],
    "needs of VMs": ["vms_needs a_node_without_the_bridge_is_never_chosen"],
    "storage": ["storage an_unmounted_share_is_shown_everywhere_and_its_guest_shuts_down"],
    "devices of VMs": ["devices a_vm_with_the_file_of_a_dead_mount_is_restarted_although_the_daemon_was_away"],
    "identity of VMs": ["identity two_vms_of_one_name_are_told_and_neither_is_touched"],
    "paused VMs": ["pauses its_user_suspends_a_vm_and_it_stays_so_until_somebody_starts_it", "snapshots"],
    "the manager's hooks": ["relocate_hook", "vmmanager we_relocate_and_tell_the_manager"],
    "database": [
        "database_hook the_primary_moves_in_order_and_loses_nothing",
        "database under_asynchronous_replication_the_loss_is_counted_and_shown",
    ],
    "shared settings": ["settings an_agent_is_added_while_a_node_is_away"],
    "history": ["history any_node_shows_the_events_of_all_that_can_be_reached"],
    "notifications": ["notifications a_dead_master_is_one_mail_and_a_hanging_webhook_delays_nothing"],
    "self-check": ["self_check"],
    "metrics, alerts and top": ["metrics"],
    "client library": ["client the_examples_print_what_the_documents_show barriers admin_calls"],
    "cman's commands": ["votes a_converted_cluster_starts_and_is_administered"],
    "staged shutdown": ["staged_shutdown a_withdrawn_request_is_announced_and_the_node_stays"],
    "upgrade": ["upgrade an_old_node_dies_in_the_middle_of_an_upgrade"],
    "the lab's witness": ["hypervisor the_witness_catches_a_vm_that_runs_twice"],
}
FIRST_STORIES = {
    "corolistener": [
        "bindings",
        "takeover the_masters_node_dies a_planned_stop_hands_over",
        "cli list",
        "config push",
        "pull with_pull_it_joins",
        "vmmanager we_relocate_and_tell_the_manager",
    ],
    "cman": ["votes a_converted_cluster_starts_and_is_administered", "client barriers"],
    "cxm": [
        "vms a_node_is_killed_and_its_agent_proves_it",
        "disk a_node_that_is_cut_off_gives_its_vm_up_through_the_disk",
        "vms_requests a_node_is_drained_and_its_vms_do_not_notice",
    ],
    "xapi": ["xapi the_master_is_cut_off_and_a_slave_takes_over"],
}
"""The stories of the gate that `scripts/test` plays, for each system whose work corolistener does."""
FIRST_SCENARIOS = ("test_aimed.py", "test_random.py", "test_checkers_bite.py")
"""It also plays these files of tests/scenarios, and the first story of each folder."""
COSTLY = (
    "bench/test_scripts.py",
    "bench/test_swarm.py",
    "cli/history/test_incident.py",
    "cli/vms/test_vm.py",
    "core/placement/test_losses.py",
    "core/status/test_failover.py",
    "effects/config/test_distribution_faults.py",
    "effects/store/test_store.py",
    "effects/vm",
    "history/test_alerts.py",
    "monitor",
    "released/test_control.py",
    "sabotages",
    "sim/runs",
    "soak",
    "test_release.py",
)
"""The other tests that it leaves to `scripts/test rest`. Each entry takes over 5 s of processor."""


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


def few(values: Iterable[object], count: int = 1) -> list[object]:
    """Return parameters that repeat one test, such as seeds. The gate runs only the first `count`."""
    return [pytest.param(value, marks=[pytest.mark.long] * (place >= count)) for place, value in enumerate(values)]


def examples(most: int) -> int:
    """Return how many examples a property test draws. The gate draws a quarter."""
    return most if FRESH or os.environ.get("ALL_EXAMPLES") else most // 4


def mark(item: pytest.Function) -> None:
    """Mark a test of tests/lab with `hosts` and `long`, where they apply."""
    file = item.path.name
    if file in GUESTS or item.path.parent.name == "rack" or {"rack", "package"} & set(item.fixturenames):
        item.add_marker("hosts")
    if not {(file, ""), (file, item.originalname)} & IN_GATE:
        item.add_marker("long")


def is_first(item: pytest.Function) -> bool:
    """Return whether a test of the gate belongs to its first part, `scripts/test`."""
    path = item.path.relative_to(TESTS)
    if path.is_relative_to("lab"):
        return bool({(path.name, ""), (path.name, item.originalname)} & IN_FIRST)
    if path.is_relative_to("scenarios") and item.originalname == "test_story":
        story = TESTS / f"scenarios/{item.callspec.id}.txt"
        return story == min(story.parent.glob("*.txt"))
    if path.is_relative_to("scenarios"):
        return path.name in FIRST_SCENARIOS
    return not f"{path}/".startswith(tuple(f"{each}/" for each in COSTLY))
