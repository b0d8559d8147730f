"""Protocol levels: numbers that show which data the daemons of different versions understand (ledger.md#levels).

A new version needs the next level if it writes data that older daemons cannot use. That version raises `PROTOCOL`, adds a
constant `..._SINCE` here, and writes the new data only if the level of the view is at least that constant (`Group.level`).
"""

FIRST = 1
"""The protocol level that is assumed for a daemon that reports no level."""
PROTOCOL = 10
"""The highest protocol level that this version supports."""
OLDEST_MEMBER = 9
"""The lowest protocol level that a member may have: that of the previous release (safety rule 57)."""
OLDEST_RELEASE = "0.7.0"
"""The first release with the level `OLDEST_MEMBER`."""
REFUSES_SINCE = 10
"""The first level that refuses a daemon below `OLDEST_MEMBER`. A lower level forms a view with such a daemon."""
PARTS_SINCE = 2
"""The first level at which long messages are sent in parts (engine/transport)."""
OWNER_SINCE = 2
"""The first level that stores the ledger's owner. Level 1 drops the owner, and all fields of rows that it does not know."""
STAYING_SINCE = 2
"""The first level at which a node that never left the view does not count as left behind (core/membership/formation)."""
UNABLE_SINCE = 2
"""The first level whose election considers unable members and restarting replicas (core/mastership/election)."""
FORGET_SINCE = ADD_NODES_SINCE = 2
"""The first level that knows `ForgetRequest` and `AddNodes`."""
PAUSED_SINCE = 3
"""The first level at which the target of a live migration resumes the VM (core/vms/arrivals)."""
WATCHING_SINCE = 3
"""The first level that knows `ServiceRequest`, and whose election keeps an unable master if all members are unable."""
KEEPER_SINCE = 3
"""The first level at which a keeper ends the service of a dead or hung daemon (core/mastership/keeper)."""
STORAGE_SINCE = 4
"""The first level that tests its storage, and reports failures (core/placement/storage)."""
REPORTS_SINCE = 3
"""The first level that knows `DatabaseReport` and `AcceptLossRequest` (core/mastership/database)."""
ALONE_SINCE = 4
"""The first level at which the ledger records which nodes are in sync, and a half goes on alone (core/ledger/sync)."""
VM_WITNESS_SINCE = 4
"""The first level that knows `PingRequest` and `PingResult` (core/fencing/vm_witness)."""
DISK_SINCE = 4
"""The first level that knows `DiskReport`, and at which the master sends poison requests (core/disk)."""
VOLUMES_SINCE = 4
"""The first level that knows `VolumeReport` (core/vms/activation)."""
SETTINGS_SINCE = 4
"""The first level that has shared settings (core/configuration/shared_settings)."""
XAPI_SINCE = 4
"""The first level that knows `HostReport` and `PoolInvalid` (core/xapi)."""
DISARM_SINCE = 4
"""The first level that stands down after `disarm` (core/recovery/disarming)."""
CANCEL_SINCE = MIGRATION_NETWORK_SINCE = 4
"""The first level that knows `CancelRequest`, and announces an address for migrations (core/vms/transfers)."""
VOLUNTARY_SINCE = 4
"""The first level that knows preferences, homes and `BalanceRequest` (core/recovery/voluntary)."""
CHANGES_SINCE = 4
"""The first level that knows `InventoryChange` (core/vms/inventory) and `Definitions` (core/ledger/definitions)."""
REPLICAS_SINCE = 5
"""The first level whose election knows which members have a database server (core/mastership/database_hosts)."""
RESIGN_SINCE = 5
"""The first level at which the nodes in sync are the quorum, and a leaving node hands its vote back (safety rule 42)."""
ABSTAINING_SINCE = 5
"""The first level at which a term takes out of sync a member that cannot store the ledger (core/ledger/abstention)."""
CONSOLES_SINCE = 5
"""The first level that gives a console the address of the VM's new node (effects/vm/starting)."""
CEPH_SINCE = 5
"""The first level that tests whether it reaches Ceph (core/placement/storage)."""

COPIES_SINCE = 6
"""The first level that copies the belongings of VMs (core/vms/belongings)."""
DIVERGED_SINCE = 6
"""The first level that sends `Report.diverged`."""
DRILL_SINCE = 6
"""The first level that knows `DrillOrder`, `DrillEcho` and `DrillRequest` (core/drill)."""
HOLD_SINCE = 7
"""The first level that waits for the hold of a node without a daemon (core/fencing/holds)."""
DRIFT_SINCE = 8
"""The first level that knows which VMs have changed on a held node (core/recovery/drift)."""
REVERTS_SINCE = 7
"""The first level that takes no origin from a suspended instance without a label (core/vms/rogues)."""
QUARANTINE_SINCE = 8
"""The first level at which a quarantine lasts while the daemons of all other members restart (core/membership/formation)."""
WISHES_SINCE = 8
"""The first level that keeps an operator's wish in the ledger (core/ledger/wishes), and knows `RestartRequest`."""
MIRRORS_SINCE = 8
"""The first level that knows `MirrorReport` and `MirrorRequest` (core/mirrors)."""
USER_MOVES_SINCE = 8
"""The first level that follows a migration that a user has begun (core/vms/user_moves)."""
UPKEEP_SINCE = 9
"""The first level that scrubs mirrors, reads the source of a rebuild, and keeps a copy offline (core/model/upkeep)."""
MOVES_SINCE = 9
"""The first level that migrates a paused VM, checks a user's job before its consent, and cancels a stop."""
UNLATCHED_SINCE = 10
"""The first level whose target waits for the source's report if the instance's label asks for that (core/vms/arrivals)."""
