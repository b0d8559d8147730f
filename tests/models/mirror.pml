/* A mirrored disk (core/mirrors/rules.py, local_copies.py, row_changes.py; safety rule 52), on DRBD 8.4 as in Linux 6.1.
 *
 * Two hosts and one VM. Checked: the invariant; no guest reads stale data; no stale copy is the source of a resync; no split brain;
 * no write of an old instance lands after a takeover. When no step is left, the VM runs and both copies count, unless NEEDS_OPERATOR.
 * Faults, FAULTS in all: a cut, which each side notices at its own time; a handshake that only one side ends; a boot; a shutdown;
 * a host outside the view; a cold move; a disk that fails at any moment, and works again or is replaced. A dead disk may be noticed
 * only when DRBD writes its metadata, which then stays as it was. Reports and promotions may be late.
 * With UPKEEP, a copy is also kept apart at any moment, and a program keeps the old host primary after a migration.
 * Assumed: a daemon sees the present state of its own DRBD; the members learn of a commit at once;
 * a proof is true; a handler takes no time; `mirror repair` comes after both hosts have reported the failure.
 * Left out: live migration, creation, growth, the overriding commands, and cycles without progress.
 */
// holds:
// holds: -DBOUNDED=0                 any number of faults. They never end, so this run does not check the healing
// holds: -DUPKEEP=1
// holds: -DBUG=DISKLESS_RETURNS      the named host returns the row without a whole copy. With the handler, other guards suffice
// holds: -DBUG=MEETS_BEFORE_THAW     an excluded copy connects while the named host is frozen. The handler covers that too
// holds: -DBUG=STARTS_EARLY          a VM starts between a meeting and its resync. Within four faults, other guards suffice
// fails: -DBUG=HOOK_PROMOTES         any UpToDate copy is promoted when the VM comes
// fails: -DBUG=NO_FREEZE             `fencing resource-only`
// fails: -DBUG=LEASE_PERMITS         the handler agrees while its host has a lease
// fails: -DBUG=PROOF_PERMITS         the handler agrees while the other host is absent
// fails: -DBUG=PROMOTES_CONSISTENT   a Consistent copy counts, as if every loss called the handler
// fails: -DBUG=TARGET_RETURNS        the target of a resync ends its own exclusion
// fails: -DBUG=FREE_RESYNC           a resync needs no permit
// fails: -DBUG=KEEPS_PERMIT          the named host returns the row before it removes the permit
// fails: -DBUG=MEETS_FROZEN          without a row, a Consistent copy connects to an UpToDate one
// fails: -DBUG=MEETS_DISKLESS        a copy that is not UpToDate meets a host without a disk
// fails: -DBUG=DISKLESS_MEETS        the named host has no disk, and connects
// fails: -DBUG=MEETS_UNINVITED       an excluded copy connects although the row is being returned
// fails: -DBUG=NAMED_MEETS_FROZEN    the named copy connects to any peer
// fails: -DBUG=STAYS_FROZEN          a frozen secondary is treated like any other
// fails: -DBUG=OUTDATED_WAITS        a named, Outdated copy avoids a primary, and never catches up
// fails: -DBUG=STAYS_CONNECTED       a takeover does not disconnect
// fails: -DBUG=MEETS_OLD_PRIMARY     the new owner connects while the old one is primary
// fails: -DBUG=NAMED_BLANK           the named host makes a blank copy, and never catches up
// fails: -DBUG=TRUSTS_SOURCE         a copy that was lost while it fed a resync attaches UpToDate
// fails: -DBUG=ONLY_DETACHES         `on-io-error detach`
// fails: -DBUG=PERMIT_DISCONNECTS    only a host with a permit disconnects when its disk fails
// fails: -DBUG=STAYS_PAIRED          the handler lets a primary write alone, and leaves the mark
// fails: -DBUG=BLANK_MEETS -DBOUNDED=0  a blank copy is made beside one that is not UpToDate
// fails: -DBUG=PRIMARY_ATTACHES      a primary without a peer attaches a copy that has not gone on alone
// fails: -DBUG=KEEPS_DEVICE          a repaired disk is attached to a device that remembers a freeze
// fails: -DBUG=LOSES_TIE             DRBD alone chooses the source among two crashed primaries
// fails: -DUPKEEP=1 -DFAULTS=3 -DBUG=TAKES_FIRST  a host takes the row before it disconnects from an offline copy
//
// These states are reached:
// fails: -DWITNESS=FAILOVER          the VM runs on the second host while the first is away
// fails: -DWITNESS=TAKEOVER          the VM runs beside an old primary without a disk
// fails: -DWITNESS=CUT_AT_END        a cut at the end of a resync leaves a stale copy UpToDate
// fails: -DWITNESS=NAMED_STALE       the named copy is stale, and returns the row to catch up
// fails: -DWITNESS=SILENTLY_STALE    the other host is off, and no row excludes a Consistent copy that lacks a write
// fails: -DWITNESS=REST              the faults are over and all has healed, so `timeout` is reached

#ifndef FAULTS
#define FAULTS 4
#endif
#ifndef UPKEEP
#define UPKEEP 0
#endif
#ifndef BOUNDED
#define BOUNDED 1
#endif

/* The states of a disk, in DRBD's order. GOOD is UpToDate. */
#define DOWN 0
#define DISKLESS 1
#define INCONSISTENT 2
#define OUTDATED 3
#define UNKNOWN 4
#define CONSISTENT 5
#define GOOD 6

/* The states of a link. Before a resync, the source waits for the handler. */
#define ALONE 0
#define WAITING 1
#define CONNECTED 2
#define BEFORE_SOURCE 3
#define BEFORE_TARGET 4
#define SOURCE 5
#define TARGET 6

/* The UUIDs of a copy. FEEDS: it has begun a resync, and has not seen the end. AHEAD: it has a new current UUID. */
#define SHARED 0
#define FEEDS 1
#define AHEAD 2

/* `Stand` */
#define TAKES 1
#define HOLDS 2
#define RETURNS 3

/* An instance. An OLD one is isolated, but its last writes still wait in DRBD. A HOLDER is another program, which only reads. */
#define RUNS 1
#define OLD 2
#define HOLDER 3

#define NOBODY 2

typedef Host {
    unsigned disk : 3 = GOOD;
    unsigned peer_disk : 3 = GOOD;
    unsigned link : 3 = CONNECTED;
    unsigned stored : 3;        /* the state that an attach would give */
    unsigned uuids : 2;
    bit primary;
    bit peer_primary;
    bit crashed;                /* CRASHED_PRIMARY */
    bit frozen;                 /* susp_fen */
    bit owes_uuid;              /* NEW_CUR_UUID */
    bit estranged;              /* a diskless primary's ed_uuid is not the current UUID of its peer */
    bit broken;                 /* the disk cannot be attached */
    bit stale;                  /* the copy lacks an acknowledged write */
    bit permit;
    bit paired = 1;             /* the mark that lets it stay connected when its disk fails */
    bit promoting;
    unsigned guest : 2;
    bit said;                   /* it has reported the following in this view */
    bit said_primary;
    bit said_attached;
    bit said_good;
    bit said_frozen;            /* with a good copy */
    unsigned said_stand : 2     /* 0 if it is about an earlier number */
}

Host hosts[2];
bit wire = 1;                   /* the connection works */
unsigned sole : 2 = NOBODY;
bit spent;
bit owner;
unsigned away : 2 = NOBODY;     /* the host outside the view */
unsigned apart : 2 = NOBODY;    /* the host whose copy is offline, or whose resyncs pause */
unsigned faults : 4 = FAULTS;
hidden byte source, my_disk, its_disk, before, old_stored, old_uuids;

#define ME _pid
#define OTHER (1 - _pid)
#define my hosts[ME]
#define its hosts[OTHER]

#define ATTACHED(h) (h.disk >= INCONSISTENT)
#define WHOLE(h) (h.disk >= OUTDATED)
#define LINKED(h) (h.link >= CONNECTED)
#define PEER_GOOD(h) (h.peer_disk == GOOD)
#define PEER_FENCED(h) (h.peer_disk == INCONSISTENT || h.peer_disk == OUTDATED)
#define WRITABLE(h) (h.primary && !h.frozen && (h.disk == GOOD || PEER_GOOD(h)))
#define WHEN(condition, action) if :: condition -> action :: else fi

mtype = {
    HOOK_PROMOTES, NO_FREEZE, LEASE_PERMITS, PROOF_PERMITS, PROMOTES_CONSISTENT, TARGET_RETURNS, FREE_RESYNC, KEEPS_PERMIT,
    DISKLESS_RETURNS, MEETS_FROZEN, MEETS_DISKLESS, MEETS_UNINVITED, MEETS_BEFORE_THAW, NAMED_MEETS_FROZEN, STAYS_FROZEN,
    OUTDATED_WAITS, STARTS_EARLY, STAYS_CONNECTED, MEETS_OLD_PRIMARY, NAMED_BLANK, TRUSTS_SOURCE, DISKLESS_MEETS,
    ONLY_DETACHES, PERMIT_DISCONNECTS, STAYS_PAIRED, BLANK_MEETS, PRIMARY_ATTACHES, KEEPS_DEVICE, LOSES_TIE,
    TAKES_FIRST
};
#ifndef BUG
#define BUG 0
#endif

/* -- rules.py */

#define HEARS (away == NOBODY && its.said)
#define OWNS (owner == ME && !my.guest)
#define EXCLUDED (sole == OTHER)
#define HOLDING (sole == ME && !spent)
#define PERMITTED (HOLDING && my.permit)
#define OTHER_WRITES (its.said_primary && its.said_good)

#define LEFT_BEHIND (its.guest == HOLDER && owner == ME && my.guest == RUNS)
#define OTHER_NEEDS (owner == OTHER || my.peer_primary || (HEARS && its.said_primary))
#define KEEPS_APART (apart == OTHER && my.disk == GOOD && !EXCLUDED && !OTHER_NEEDS)

#define TAKES_OVER (OWNS && my.peer_primary && away != NOBODY)
#define GOES_ALONE (owner == ME || LINKED(my) || (HEARS && !its.said_good))
#define PROMOTABLE (my.disk == GOOD || (BUG == PROMOTES_CONSISTENT && my.disk == CONSISTENT))
#define NEEDS_ROW ((PROMOTABLE && (PEER_GOOD(my) -> TAKES_OVER : GOES_ALONE)) || (KEEPS_APART && BUG == TAKES_FIRST))
#define MAY_RETURN (PEER_GOOD(my) && (WHOLE(my) || BUG == DISKLESS_RETURNS) && !NEEDS_ROW)
#define STAND (HOLDING -> (MAY_RETURN -> 0 : HOLDS) : (EXCLUDED -> 0 : (NEEDS_ROW -> TAKES : (sole == ME -> RETURNS : 0))))

#define UNCHECKED (!its.said_good && !(ATTACHED(my) && its.said_attached) && BUG != MEETS_DISKLESS)
#define BOTH_WAIT (!its.said_good || BUG == MEETS_FROZEN)
#define INVITED ((its.said_stand == HOLDS || BUG == MEETS_UNINVITED) && (!its.said_frozen || BUG == MEETS_BEFORE_THAW))
#define NO_ABORT ((my.disk == OUTDATED && BUG != OUTDATED_WAITS) || !(OTHER_WRITES || its.said_frozen) || BUG == NAMED_MEETS_FROZEN)
#define NO_UPGRADE (ATTACHED(my) || LINKED(my) || BUG == DISKLESS_MEETS)
#define STAYS_APART(n) (sole == n && hosts[n].disk == DISKLESS && hosts[n].link == WAITING && BUG != DISKLESS_MEETS)
#define MAY_CATCH_UP (EXCLUDED -> INVITED : (HOLDING -> NO_ABORT && NO_UPGRADE : sole == NOBODY && BOTH_WAIT))
#define SHUNS (its.said_primary && owner == ME && sole == ME && BUG != MEETS_OLD_PRIMARY)
#define MAY_CONNECT (HEARS && !SHUNS && !KEEPS_APART && (my.disk == GOOD || (!UNCHECKED && MAY_CATCH_UP)))

#define PEER_SECONDARY (!my.peer_primary && (HEARS -> !its.said_primary : LINKED(my)))
#define EXCLUSIVE (PEER_SECONDARY || (PERMITTED && (my.link == ALONE || BUG == STAYS_CONNECTED)))
#define ENTITLED (OWNS && away != ME && PROMOTABLE && (PERMITTED || (sole == NOBODY && PEER_GOOD(my)) || BUG == HOOK_PROMOTES))
#define PROMOTES (ENTITLED && EXCLUSIVE && !my.primary)
#define DISCONNECTS (ENTITLED && !EXCLUSIVE && PERMITTED && !(away == NOBODY && LINKED(my)))

/* `vms/mirror_access._is_mirror_usable` */
#define READY (WRITABLE(my) && (!EXCLUDED || PEER_GOOD(my)) && EXCLUSIVE && (my.peer_disk != CONSISTENT || BUG == STARTS_EARLY))

/* -- DRBD. `h` is the host that acts, and `p` is its peer. */

#define AGREES (my.permit || (BUG == LEASE_PERMITS && away != ME) || (BUG == PROOF_PERMITS && away == OTHER))

inline new_uuid(h, p) {
    h.owes_uuid = 0;
    WHEN(h.uuids == SHARED && ATTACHED(h),
        h.uuids = AHEAD;
        p.estranged = p.primary && p.disk == DISKLESS && !wire)
}

/* after_state_ch, at lost_contact_to_peer_data */
inline lose_peer_data(h, p) {
    WHEN((h.primary || h.peer_primary) && h.disk == GOOD && h.uuids == SHARED,
        if
        :: h.frozen -> h.owes_uuid = 1
        :: else -> new_uuid(h, p)
        fi)
}

/* sanitize_state on a connection */
inline sanitize(h) {
    WHEN(h.disk == DISKLESS || h.peer_disk == DISKLESS, h.link = CONNECTED);
    WHEN(WHOLE(h), h.disk = (h.link == BEFORE_TARGET -> OUTDATED : GOOD));
    WHEN(h.peer_disk >= OUTDATED, h.peer_disk = (h.link == BEFORE_SOURCE -> CONSISTENT : GOOD));
    WHEN(h.disk == GOOD && PEER_GOOD(h), h.crashed = 0)
}

inline drop_link(next) {
    wire = 0;
    my.peer_primary = 0;
    WHEN(LINKED(my) && !PEER_FENCED(my),
        my.frozen = my.primary && my.disk == GOOD && BUG != NO_FREEZE;
        WHEN(my.peer_disk != DISKLESS, lose_peer_data(my, its));
        my.peer_disk = UNKNOWN);
    WHEN(my.link != ALONE && my.primary && my.disk == DISKLESS, my.frozen = 0);     /* conn_try_outdate_peer */
    my.link = next
}

/* The flags that _drbd_set_state has left in the metadata, as the step ATTACH and drbd_adm_attach read them. */
#define FEEDING (PEER_FENCED(my) && LINKED(my) && BUG != TRUSTS_SOURCE)
#define LEADS (PEER_FENCED(my) || my.uuids != SHARED)
#define STORED (my.disk < CONSISTENT -> my.disk : (FEEDING -> OUTDATED : (LEADS -> GOOD : CONSISTENT)))

inline leave_disk(next) {
    WHEN(ATTACHED(my),
        my.stored = STORED;
        my.crashed = my.crashed || my.primary || (my.peer_primary && my.peer_disk == DISKLESS));
    my.disk = next
}

inline attach() {
    WHEN(HOLDING && my.stored == CONSISTENT && my.crashed && BUG != LOSES_TIE,
        my.stored = OUTDATED;
        my.uuids = FEEDS);
    my.disk = my.stored;
    my.stored = 0;
    my.estranged = 0;
    WHEN(my.disk == GOOD, my.peer_disk = OUTDATED)
}

/* drbd_uuid_compare and drbd_sync_handshake: the copy with the higher rank is the source. */
#define RANK(h) (32 * WHOLE(h) + 8 * h.uuids + (my.crashed || its.crashed -> 2 * h.primary + h.crashed : 0))
#define COMPARES (ATTACHED(my) && ATTACHED(its))
#define REFUSES(h, p) (h.estranged || (COMPARES && (RANK(h) < RANK(p) -> h.primary && h.disk >= CONSISTENT : !WHOLE(h))))
#define MAY_MEET (my.link == WAITING && its.link == WAITING && !REFUSES(my, its))

inline compare() {
    my_disk = my.disk;
    its_disk = its.disk;
    if
    :: COMPARES && RANK(my) < RANK(its) -> source = OTHER
    :: COMPARES && (RANK(my) > RANK(its) || my.crashed) -> source = ME
    :: else -> source = NOBODY
    fi
}

inline receive_state(h, p, n, theirs) {
    if
    :: (h.frozen || h.primary && h.disk == DISKLESS) && h.owes_uuid && theirs == CONSISTENT && source == NOBODY ->
        wire = 0;
        p.stale = p.stale || h.guest == RUNS;       /* tl_clear acknowledges the waiting writes */
        new_uuid(h, p)
    :: else ->
        before = h.peer_disk;
        h.link = (source == NOBODY -> CONNECTED : (source == n -> BEFORE_SOURCE : BEFORE_TARGET));
        h.peer_disk = theirs;
        h.peer_primary = p.primary;
        h.frozen = 0;
        h.owes_uuid = 0;
        sanitize(h);
        WHEN(theirs == DISKLESS && (before != OUTDATED || p.primary), lose_peer_data(h, p))
    fi
}

inline meet() {
    compare();
    wire = 1;
    receive_state(my, its, ME, its_disk);
    receive_state(its, my, OTHER, my_disk)
}

inline begin_resync() {
    assert(!my.stale);
    my.paired = 0;
    my.link = SOURCE;
    my.peer_disk = INCONSISTENT;
    WHEN(wire || my.uuids == SHARED, my.uuids = FEEDS);
    WHEN(wire,
        its.link = TARGET;
        its.disk = INCONSISTENT;
        its.uuids = SHARED)
}

/* drbd_resync_finished, which each side runs at its own time */
inline end_resync() {
    hosts[(my.link == TARGET -> ME : OTHER)].stale = 0;
    WHEN(my.link == SOURCE, my.paired = 1);
    my.link = CONNECTED;
    my.disk = GOOD;
    my.peer_disk = GOOD;
    my.uuids = SHARED;
    my.crashed = 0
}

inline fence_peer() {
    WHEN(BUG != STAYS_PAIRED, my.paired = 0);
    my.peer_disk = OUTDATED;
    my.frozen = 0;
    new_uuid(my, its)
}

/* drbd_set_role. On a connection, the peer must agree. */
inline promote() {
    my.promoting = 0;
    if
    :: wire && (my.disk == GOOD || PEER_GOOD(my)) && my.link != BEFORE_TARGET ->
        my.primary = 1;
        its.peer_primary = 1;
        WHEN(my.peer_disk == DISKLESS, new_uuid(my, its));
        WHEN(its.peer_disk == DISKLESS, new_uuid(its, my))
    :: !LINKED(my) && my.disk >= CONSISTENT && (PEER_FENCED(my) || AGREES || BUG == HOOK_PROMOTES) ->
        my.primary = 1;
        my.disk = GOOD;
        fence_peer()
    :: else
    fi
}

inline demote() {
    my.primary = 0;
    my.estranged = 0;
    WHEN(wire, its.peer_primary = 0)
}

/* drbd_should_do_remote */
#define SENDS (PEER_GOOD(my) || my.link > BEFORE_SOURCE)
#define COMPLETES (WRITABLE(my) && (wire || !SENDS))
#define MISSES_MINE (!ATTACHED(my) && !my.stale)
#define MISSES_ITS (!SENDS && !its.stale)

/* -- The cluster */

#define IS_PRIMARY (my.primary || my.promoting)
#define FROZEN_GOOD (my.frozen && my.disk == GOOD && (my.primary || BUG != STAYS_FROZEN))
#define SAID_ROLE (my.said_primary == IS_PRIMARY && my.said_frozen == FROZEN_GOOD)
#define SAID_DISK (my.said_attached == ATTACHED(my) && my.said_good == (my.disk == GOOD))

/* `trust.may_rely_on_peer`. A listing sets the mark before the core sees it. */
#define PAIRED (PEER_GOOD(my) && (ATTACHED(my) || my.primary) && (my.paired || !my.permit))

inline report() {
    my.paired = PAIRED;
    my.said = 1;
    my.said_primary = IS_PRIMARY;
    my.said_attached = ATTACHED(my);
    my.said_good = my.disk == GOOD;
    my.said_frozen = FROZEN_GOOD;
    my.said_stand = STAND
}

inline forget(h) { h.said = 0; h.said_primary = 0; h.said_attached = 0; h.said_good = 0; h.said_frozen = 0; h.said_stand = 0 }
inline form_view() { forget(my); forget(its) }
inline name(n) { sole = n; spent = 0; my.said_stand = 0; its.said_stand = 0 }

/* `mirror_state.is_copy_current`, and the reasons for a failover: a proof, rule 31, or a VM that cannot start.
 * A member's release of the VM is delivered after its earlier reports.
 */
#define COUNTS (my.said_good && !EXCLUDED)
#define REPORTED(h) (h.said && h.said_primary == (h.primary || h.promoting) && h.said_good == (h.disk == GOOD))
#define OWNER_FAILS (away == OTHER || (REPORTED(its) && !WRITABLE(its) && (sole == ME || (!its.guest && !its.said_good))))

/* -- Faults */

inline take_down() {
    leave_disk(DOWN);
    wire = 0;
    demote();
    my.link = ALONE;
    my.peer_disk = UNKNOWN;
    my.peer_primary = 0;
    my.frozen = 0;
    my.owes_uuid = 0
}

inline boot() {
    take_down();
    my.permit = 0;
    my.paired = 0;
    my.promoting = 0;
    my.guest = 0;
    restart()
}

inline restart() {
    spent = spent && sole != ME;
    WHEN(away == NOBODY, away = ME);
    form_view()
}

/* The handler `local-io-error` runs before DRBD sends anything more. */
#define PARTS (BUG == PERMIT_DISCONNECTS -> my.permit : !(my.paired && LINKED(my)) && BUG != ONLY_DETACHES)

inline fail_disk() {
    my.estranged = my.primary && (my.uuids == AHEAD || (its.uuids == AHEAD && !wire));
    leave_disk(DISKLESS);
    my.broken = 1;
    WHEN(PARTS, drop_link(ALONE));
    WHEN(wire,
        its.peer_disk = DISKLESS;
        sanitize(its);
        lose_peer_data(its, my);
        my.peer_disk = its.disk);
    WHEN(LINKED(my), sanitize(my))
}

/* The disk is dead. DRBD notices that when it stores the result of this action. */
#define FAILS_AT(action) old_stored = STORED; old_uuids = my.uuids; action; fail_disk(); my.stored = old_stored; my.uuids = old_uuids

/* `mirror repair`. An attach on a connection is a handshake. Without a good peer, a primary refuses an older disk (ed_uuid). */
#define ITS_LISTING_IS_NEW (REPORTED(its) && its.said_attached == ATTACHED(its) && its.said_frozen == its.frozen && !its.paired)
#define ITS_REPORT_IS_NEW (ITS_LISTING_IS_NEW && !(spent && its.said_stand == HOLDS))
#define KNOWN_FAILED (my.disk == DISKLESS && REPORTED(my) && (away == OTHER || ITS_REPORT_IS_NEW) && !PEER_GOOD(its))
#define SAME_UUID (my.uuids == AHEAD || my.estranged == (its.uuids == AHEAD))
#define ATTACHES_ALONE (SAME_UUID && (my.uuids != SHARED || BUG == PRIMARY_ATTACHES) && (my.link == ALONE || MAY_CONNECT))
#define ATTACHES_IN_USE (LINKED(my) -> wire && PEER_GOOD(my) && MAY_CONNECT : ATTACHES_ALONE)
#define MAY_REPAIR (KNOWN_FAILED && my.paired == PAIRED && !my.promoting && (my.primary -> ATTACHES_IN_USE : wire || !LINKED(my)))
#define MAY_BLANK (EXCLUDED && HEARS && REPORTED(its) && (its.said_good || BUG == BLANK_MEETS))

inline repair() {
    my.broken = 0;
    WHEN(!MAY_CONNECT, drop_link(ALONE));
    WHEN(!my.primary && !LINKED(my) && BUG != KEEPS_DEVICE, take_down(); my.paired = 0);
    attach();
    WHEN(wire, meet())
}

/* -- What is checked */

#define INVARIANT (!my.stale || my.disk != GOOD || EXCLUDED)
#define READS_STALE (my.guest == RUNS && WRITABLE(my) && (my.disk == GOOD -> my.stale : wire && its.stale))
#define OLD_WRITE_LANDS (my.guest == OLD && its.guest == RUNS && COMPLETES && SENDS)
#define SPLIT_BRAIN (my.uuids == AHEAD && its.uuids == AHEAD && WHOLE(my) && WHOLE(its))
#define WORKS (hosts[owner].guest == RUNS && WRITABLE(hosts[owner]))
#define HEALED (WORKS && sole == NOBODY && wire && my.disk == GOOD && its.disk == GOOD)

/* A failed disk needs a repair. A frozen, excluded copy needs a boot if the named copy is only Consistent. */
#define NEEDS_OPERATOR(n) (hosts[n].broken || (sole == 1 - n && hosts[n].frozen))
#define WAITS (apart != NOBODY || NEEDS_OPERATOR(ME) || NEEDS_OPERATOR(OTHER) -> COUNTS && !WORKS : !HEALED)

/* Beside a HOLDER, no VM starts, but a running one must go on. */
#define STUCK (my.guest == HOLDER || its.guest == HOLDER -> my.guest == RUNS && COUNTS && !WORKS : WAITS)

#define FAILOVER (owner == 1 && WORKS && away == 0 && hosts[0].stale)
#define TAKEOVER (my.guest == RUNS && its.guest == OLD && its.disk == DISKLESS)
#define CUT_AT_END (my.stale && my.disk == GOOD && its.uuids == FEEDS)
#define NAMED_STALE (sole == ME && my.stale && spent)
#define SILENTLY_STALE (my.stale && my.disk == CONSISTENT && !EXCLUDED && its.disk == DOWN)
#define REST (timeout && HEALED)

#define STEP(what, guard, action) :: d_step { guard -> action; printf("%d ", ME); printf(what); printf("\n") }
#define FAULT(what, guard, action) STEP(what, faults && guard, faults = faults - BOUNDED; action)
#define NEVER(what, condition) :: atomic { condition -> printf(what); assert(false) }

active [2] proctype host() {
    do
    NEVER("a stale copy counts", !INVARIANT)
    NEVER("stale read", READS_STALE)
    NEVER("an old write lands", OLD_WRITE_LANDS)
    NEVER("split brain", SPLIT_BRAIN)
    NEVER("stuck", timeout && STUCK && (!BUG || BUG == OUTDATED_WAITS || BUG == NAMED_BLANK || UPKEEP))
#ifdef WITNESS
    NEVER("reached", WITNESS)
#endif

    /* local_copies.py */
    STEP("reports", away != ME && !(my.said && SAID_ROLE && SAID_DISK && my.said_stand == STAND), report())
    STEP("lists", my.paired != PAIRED, my.paired = PAIRED)
    STEP("permits", !my.permit && STAND == HOLDS, my.permit = 1)
    STEP("forbids", my.permit && STAND != HOLDS, my.permit = 0)
    STEP("spends its number", HOLDING && MAY_RETURN && (!my.permit || BUG == KEEPS_PERMIT), spent = 1)
    STEP("attaches", my.disk == DOWN && !my.broken, attach())
    STEP("cannot attach", my.disk == DOWN && my.broken, my.disk = DISKLESS)
    STEP("connects", my.link == ALONE && my.disk != DOWN && !my.promoting && !PROMOTES && MAY_CONNECT, my.link = WAITING)
    STEP("disconnects", !my.promoting && (DISCONNECTS || STAYS_APART(ME)), drop_link(ALONE))
    STEP("stays apart", !my.promoting && KEEPS_APART && (HEARS || PERMITTED) && my.link != ALONE, drop_link(ALONE))
    STEP("asks to promote", !my.promoting && PROMOTES, my.promoting = 1)
    STEP("promotes", my.promoting, promote())
    STEP("demotes", my.primary && !my.guest && (owner != ME || ((EXCLUDED || my.disk == DISKLESS) && !LINKED(my))), demote())

    /* row_changes.py, and the placement */
    STEP("gets the row", my.said_stand == TAKES && (sole == ME || away == OTHER || (its.said && (!OTHER_WRITES || LEFT_BEHIND))), name(ME))
    STEP("returns the row", my.said_stand == RETURNS && its.said, name(NOBODY))
    STEP("ends its exclusion", BUG == TARGET_RETURNS && EXCLUDED && my.disk == GOOD && PEER_GOOD(my) && !its.permit, name(NOBODY))
    STEP("joins", away == ME, away = NOBODY; form_view())
    STEP("gets the VM", owner != ME && !my.guest && COUNTS && OWNER_FAILS, owner = ME; WHEN(its.guest == RUNS, its.guest = OLD))

    /* The guest. A write is a step only if it misses a copy. */
    STEP("starts the VM", OWNS && away != ME && READY, my.guest = RUNS)
    STEP("writes without its disk", my.guest == RUNS && COMPLETES && MISSES_MINE, my.stale = 1)
    STEP("writes alone", my.guest == RUNS && COMPLETES && MISSES_ITS, its.stale = 1)
    STEP("destroys the old instance", my.guest == OLD && COMPLETES, my.guest = 0)
    STEP("is reset", my.guest == OLD, boot())

    /* DRBD */
    STEP("notices the cut", LINKED(my) && !wire, drop_link(WAITING))
    STEP("thaws", my.frozen && AGREES, fence_peer())
    STEP("meets", MAY_MEET && !REFUSES(its, my), meet())
    STEP("begins a resync", my.link == BEFORE_SOURCE && (AGREES || BUG == FREE_RESYNC), begin_resync())
    STEP("ends the resync", my.link >= SOURCE && wire, end_resync())

    FAULT("CUT", wire, wire = 0)
    FAULT("MEETS ON ONE SIDE", MAY_MEET, compare(); receive_state(my, its, ME, its_disk))
    FAULT("BOOTS", true, boot())
    FAULT("BOOTS WITHOUT THE DISK", !my.broken, boot(); my.broken = 1)
    FAULT("BOOTS, AND THE DISK WORKS", my.broken, boot(); my.broken = 0)
    FAULT("SHUTS DOWN", wire && !my.primary && its.primary && its.disk == GOOD && PEER_GOOD(its) && my.disk == GOOD,
        my.disk = OUTDATED; boot(); its.link = WAITING; its.peer_disk = OUTDATED; new_uuid(its, my))
    FAULT("LEAVES THE VIEW", away == NOBODY, away = ME; form_view())
    FAULT("RESTARTS THE DAEMON", sole == ME && spent, restart())
    FAULT("LOSES THE DISK", ATTACHED(my), fail_disk())
    FAULT("LOSES THE DISK AT A MEETING", ATTACHED(my) && MAY_MEET && !REFUSES(its, my), FAILS_AT(meet()))
    FAULT("LOSES THE DISK AT A THAW", ATTACHED(my) && my.frozen && AGREES,
        FAILS_AT(fence_peer()); its.stale = its.stale || my.guest == RUNS)
    FAULT("LOSES THE DISK AT A RESYNC'S END", my.link >= SOURCE && wire, FAILS_AT(end_resync()))
    FAULT("REPAIRS", MAY_REPAIR, repair())
    FAULT("GETS A BLANK DISK", my.disk == DISKLESS && (MAY_BLANK || BUG == NAMED_BLANK),
        my.stored = INCONSISTENT; my.uuids = SHARED; my.crashed = 0; my.stale = 1)
    FAULT("HANDS THE VM OVER", owner == ME && REPORTED(my) && its.said_good && sole != ME && !its.guest && COMPLETES,
        my.guest = 0; owner = OTHER)
    FAULT("IS KEPT APART", UPKEEP && apart == NOBODY, apart = ME)
    FAULT("IS PUT BACK", apart == ME, apart = NOBODY)
    FAULT("IS LEFT BEHIND", UPKEEP && HEALED && my.guest == RUNS && !its.guest && away == NOBODY && !my.permit && !its.permit,
        my.guest = HOLDER; owner = OTHER; its.guest = RUNS; its.primary = 1; my.peer_primary = 1)
    FAULT("CLOSES THE DEVICE", my.guest == HOLDER, my.guest = 0)
    od
}
