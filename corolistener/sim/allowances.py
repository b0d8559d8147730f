"""The one list of what the checkers and judges accept, although their rule forbids it. Each value is the reason.

A checker names the entry at the condition under which it applies. The times that a task may take are no allowances: they stand
with their rules.
"""

from enum import StrEnum, unique


@unique
class Allowance(StrEnum):
    def covers(self, condition: object) -> bool:
        """Return whether this allowance applies. To find the runs that need one, return False for it here."""
        return bool(condition)

    # -- A daemon is still at work. LIMIT_MS bounds these, or a core that never finishes would pass.

    DUTY_UNKNOWN = "an action on the cloud IP or the service is in flight, so the core's record may be wrong"
    ADDRESS_KEPT = "a node outside a quorate view has yet to remove the cloud IP"
    SECOND_INSTANCE = "a user or a false report that a node is off has made a second instance, which the daemon has yet to stop"
    NO_LEASE = "the lease has ended, and the daemon has yet to suspend the VM"
    COMING_BACK = "a daemon has just come back, and has yet to read the state of its machine"
    ELECTED_AGAIN = "a first master that was deposed and elected again swaps priorities, as after a takeover"
    THAWED_SERVICE = "the service of a frozen machine runs beside the new one, because its keeper was frozen too"
    LEAKING_BLOCK = "a write may land through a block that has begun to leak, until the watchdog resets the node"
    OLD_NEWS = "the cluster acts on an old shutdown or second instance, until the only instance has run undisturbed"
    SOURCE_RAN_AGAIN = "the source of a migration has run again too briefly for the target to notice"

    # -- A VM runs without a lease, or a lease lasts without a majority.

    NOT_ADOPTED = "the VM has no row yet, so no other node would start it"
    UNMANAGED = "the VM is excluded, or has the name of a managed VM"
    MISSED_ADOPTION = "the node has neither row nor label of an adopted VM, and every copy of the row rules a timeout out"
    DISARMED = "the node has stood down after `disarm`"
    CLOCK_STOOD = "the machine's clock stood, so its lease and watchdog expire late; double runs are still checked"
    JUST_RESUMED = "a daemon that has just resumed feeds its watchdog, because it may not know yet that a VM runs"
    WATCHDOG_WAIVED = "no other node takes this watchdog's timeout as a proof"
    TWO_NODE = "with `two_node`, a single node keeps its lease; two masters and double runs are still checked"
    UNSTORED_RECOVERY = "a power loss can still undo the recovery, so it makes no winner of the disk's vote"

    # -- A VM does not end as its user has left it.

    START_UNDONE = "a manual start on the wrong node looks outdated, and one just before a node's failure is not recorded"
    STAYS_FROZEN = "the only instance is where the VM must not run, or an operator has stopped the VM"
    PAUSED_NAMESAKE = "the cluster must not touch a paused VM that only has the name of a managed one"
    NAMESAKE_SUSPENDED = "a node with a stale ledger cannot tell that an instance is only a namesake"
    FORGOTTEN = "the VM was forgotten while its node was lost, so it stays suspended"
    FIRST_NODES = "a new cluster waits for most of the nodes that ever had its ledger, so a run switches them on again"
    BOTH_SHUT_DOWN = "a user has shut a guest down just when the daemon asked it to, so the VM may be started again"

    # -- Data is lost.

    STATE_OF_LOST_NODE = "the node was lost before the last write to the TPM was copied"
    STATE_OF_ENDED_SOURCE = "the VM has ended on the source of a user's migration, and may have run on the target"
    STATE_OF_TWO = "a user has started a second instance, so no TPM state is the newest"
    UNKEPT_DEFINITION = "a changed definition could not be written, and awaits its retry"
    RECOVERY_DROPS_CHANGES = "`recover --without` loses the committed changes that only the named nodes had"
    LEDGER_FORCED = "an operator has forced the ledger open"
    WRITES_GIVEN_UP = "`recover --without` or `mirror discard` gives up the writes that the remaining copy lacks"
    LEAVES_UNNOTICED = "no run lets a VM leave the cluster before a daemon can record or abort that: it is a known gap"

    # -- The cluster destroys an instance, or takes a node's power (sim/checkers/vms/harm).

    REPLACEABLE = "another side has a quorum, a network and the storage"
    TAKEOVER_BEGUN = "such a side has begun to take over; it may have failed since, or the node may have returned"
    JUST_BACK = "the node has only just returned, and the master may still see it as lost"
    SEEMS_STRANDED = "the VM leaves a failed storage, whose return the node's test has not found yet"
    MISLED_MASTER = "a master runs an agent, and cannot know yet that a daemon of its quorum has failed"
    FENCE_ORDERED = "an operator has ordered the fence"
    USERS_CAUSE = "a user or an operator has stopped the VM, or has started a second instance"
    GUEST_FAILED = "the guest has crashed, cannot run during its shutdown, or outlasts the leave of its node"
    NAMED_MAY_HAVE_RUN = "the nodes that `recover --without` names may have run the suspended VM"
    NODE_FAILED = "the hypervisor hangs, fails or has no space, or the core is broken"
    NODE_STALLED = "the daemon is dead or hangs, the service does not stop, or a block leaks"
    MADE_TO_LEAVE = 'the daemon was stopped twice, with `on_shutdown = "refuse"`, or while a fault kept it from the quorum'
    TARGET_DISTURBED = "a fault or a restart has hit the target of a migration, which cannot say that the VM never ran there"
    TARGET_RESUMED = "the target of the cluster's migration has begun to resume the VM"
    ARRIVAL_GIVEN_UP = "the cluster gives its own migration up, and destroys what has arrived"
    LOCK_TIMER = "the outage was longer than `check` states, and other nodes may wait for the image's lock"
    XAPI_OUTAGE = "in xapi mode, the outage has outlasted the watchdog, or xapi has excluded the host"

    # -- A VM is down after ordinary events (tests/searches/sequences). limits.md#when-vms-wait-for-you has the remedies.

    NO_ROOM = "no host has room"
    TOO_FEW_DAEMONS = "too few daemons work"
    HOLD_STAYS = "a move waits for a host without a daemon, whose reset could leave VMs down"
    TOO_FEW = "fewer than half of the hosts are on"
    LAST_IS_OFF = "a host that went on alone is off"
    NO_COPY = "no working host has a copy that is known to be current"
    LAPSED = "a host had no quorum for its watchdog's timeout, and has not met the other since"
    DISKLESS_AND_HELD = "a disk and the mirrors' link have failed on a host without a daemon, so nothing moves its guest"
    LAST_DISK_DIED = "the only disk that counts died just as the other host returned, so nothing vouches for the other copy"
    RETURNED_ALONE = "only one of two daemons has returned, and qnetd cannot tell it whether the other went on alone"

    # -- A VM has lost its memory by ordinary events, and no other host has run it.

    LONG_OUTAGE = "the storage was away for longer than `check` states"
    FOR_ANOTHER = "a host was fenced for some of its VMs, and the others had no room"
    SECOND_EVENT = "a second event hit the hosts that were taking over"
    RECOVERED = "an operator has recovered a host whose VMs were suspended for long"
    TARGET_LOST = "a migration lost its target, and its source lost its lease"
    NO_QUORUM = "a host was shut down that got no quorum within `start_grace_s`"
    STILL_WAITING = "a host was shut down while it had to wait for the other"
    SECOND_FAULT = "a host without a daemon lost the network, or the hosts that confirm its hold"
    STUCK_MOVE = "a host lost its daemon during a move"
    UNATTENDED_STOP = "a host was shut down without a daemon"
    LEFT_BY_RECOVERY = "the only host that a recovery has left lost its daemon"
    LEFT_WITH_QNETD = "the only host that a removal has left lost its daemon, and has no hold while qnetd has a vote"
    DISKLESS_SHUTDOWN = "a host was shut down whose guest reached no working copy, so it could neither shut down nor migrate"

    # -- A command has a second result (tests/searches/commands).

    HOST_LOST = "the VM has lost its host, so a pause ends, and an unmanaged VM stays off"
    HOST_GIVEN_UP = "a fault or the operator's word has given the host up"
    USER_SHUTS_DOWN = "the guest obeys a `virsh shutdown`, of which a start cannot know"
    WOKEN_BY_MOVE = "the target of a migration resumes a sleeping guest"
    PAUSE_OVERRULED = "a user's pause has met a shutdown, a migration, or a host without a daemon"
    END_UNSEEN = "no daemon has seen that a user ended the guest (safety rule 14)"
    CALL_UNDER_WAY = "a start may be under way when the VM becomes unmanaged"
    OWN_PAUSE = "the cluster may end its own pause when the VM becomes unmanaged"
    OUTDATED_LEFT = "a stop cannot reach the paused instance of a host without a cable"
    MAY_RUN_OUTSIDE = "the guest may run outside the cluster, so it must not run here to shut down"


LIMIT_MS = {
    Allowance.DUTY_UNKNOWN: 100_000,  # an action's timeout, and a back-off
    Allowance.ADDRESS_KEPT: 15_000,
    Allowance.SECOND_INSTANCE: 15_000,
    Allowance.NO_LEASE: 45_000,  # a back-off after failed attempts to suspend
    Allowance.COMING_BACK: 7000,  # restart_ms, and the stop of the service
    Allowance.ELECTED_AGAIN: 60_000,
    Allowance.THAWED_SERVICE: 500,  # a lease and grace_ms more if the machine's clock stood
    Allowance.LEAKING_BLOCK: 1500,  # and the watchdog's timeout
    Allowance.OLD_NEWS: 4000,
    Allowance.SOURCE_RAN_AGAIN: 1000,
}
