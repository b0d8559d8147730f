/* The hold (core/model/hold/rule.py, core/hold/permit.py, core/fencing/holds.py; safety rule 49).
 *
 * Three nodes. A VM runs on the HOLDER until its watchdog resets it. The MASTER starts the VM after its timeout.
 * Checked: the VM never runs twice, however long the run is.
 * Faults: any partition at any moment, which the master may not notice while it is alone; late beats; the master's daemon
 * restarts. Any daemon or keeper may hang or die, because no process has to take a step.
 * Votes: two nodes hand theirs to the third, and get them back. Each node learns of each stage at its own time.
 * Assumed: a lease of the holder restarts the master's count (safety.md, step 1); clocks do not drift; `lease_ms` is constant.
 */
// holds:
// holds: -DQUORATE -DFIXED_VOTES           the next variant is wrong only because votes change
// fails: -DSHORT -DFIXED_VOTES             the master waits less than the lease and the watchdog's timeout
// fails: -DQUORATE                         a node holds while corosync is quorate
// fails: -DRESUMES -DFIXED_VOTES           a lapsed hold resumes
// fails: -DOWN_PERMIT                      the keepers need only satisfy the holder's permit
// fails: -DLATE_PERMIT                     a daemon acknowledges new votes before it writes the permit
// fails: -DDEAF -DFIXED_VOTES              a new keeper takes the time without a keeper for silence
// fails: -DTRUSTS_PENDING -DFIXED_VOTES    the master's count goes on although a node without a daemon may have been in another ring

#define LEASE 2
#define WATCHDOG 1
#ifdef SHORT
#define TIMEOUT (LEASE + WATCHDOG - 1)
#else
#define TIMEOUT (LEASE + WATCHDOG)      /* without a grace, which overlaps the watchdog's timeout */
#endif
#define HOLDER 0
#define OTHER 1
#define MASTER 2
#define ALL 7
#define NONE 9
#define BIT(n) (1 << (n))
#define HAS(set, n) (((set) & BIT(n)) != 0)
#define WITHIN(set, whole) (((set) & (whole)) == (set))
#define MOST(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) >= 2)
#define LESS(a, b) ((a) < (b) -> (a) : (b))
#define MORE(a, b) ((a) > (b) -> (a) : (b))

/* The stages of the votes. 0 and 4 need a majority, 2 needs the node that stays, and 1 and 3 need both (leaving.pml). */
#ifdef FIXED_VOTES
#define LAST 0
#else
#define LAST 4
#endif
#define ENOUGH(stage, set) (stage != NONE && (stage == 2 || MOST(set)) && (stage % 4 == 0 || HAS(set, stays)))
#define CONTENT(stages, set, n) (!HAS(set, n) || ENOUGH(stages[n], set))
#define SATISFIES(stages, set) (CONTENT(stages, set, 0) && CONTENT(stages, set, 1) && CONTENT(stages, set, 2))
#define STORED(stage) ((ledger[0] >= stage) + 2 * (ledger[1] >= stage) + 4 * (ledger[2] >= stage))

byte stays;
byte ledger[3];
byte permit[3];
byte together = ALL;        /* the ring of several nodes, or 0 */
#define RING(n) (HAS(together, n) -> together : BIT(n))

/* The holder. Times are in ticks. */
byte left = LEASE;          /* of its lease or hold */
byte runs = LEASE + WATCHDOG;   /* until its reset */
byte beat;                  /* what its last beat would leave of a hold */
byte heard[3] = NONE;       /* `Listening.unconfirmed` of that beat */

/* The master. */
byte seen = ALL;            /* the ring that it knows of */
bit stalled;                /* that ring has ended */
bit leased = 1;             /* the lease may end at any time, or never */
bit listens = 1;            /* its keeper lives */
byte silence;               /* since `Sighting.before` or `heard_from` */
byte count;                 /* since `ForeignHold.since` */
bit lapsed;

#ifdef RESUMES
#define MAY_RENEW runs
#else
#define MAY_RENEW left
#endif

#if defined(QUORATE)
#define CONFIRMS(set) (heard[HOLDER] != NONE && MOST(RING(HOLDER)))
#elif defined(OWN_PERMIT)
#define CONFIRMS(set) (WITHIN(set, 1 + 2 * (heard[1] != NONE) + 4 * (heard[2] != NONE)) && ENOUGH(heard[HOLDER], set))
#else
#define CONFIRMS(set) SATISFIES(heard, set)
#endif

#define QUORUM(set, n) (WITHIN(set, RING(n)) && SATISFIES(ledger, set))
#define HOLDER_LEASES (QUORUM(1, HOLDER) || QUORUM(3, HOLDER) || QUORUM(5, HOLDER) || QUORUM(7, HOLDER))
#define MASTER_LEASES (!stalled && (QUORUM(4, MASTER) || QUORUM(6, MASTER)))
#define RENEWABLE (HAS(seen, HOLDER) && !lapsed)

inline forget_beat() { beat = 0; heard[0] = NONE; heard[1] = NONE; heard[2] = NONE }
inline prolong(ticks) { left = MORE(left, ticks); runs = left + WATCHDOG }
inline restart_count() { count = 0; lapsed = 0 }
inline end_lease() { leased = 0; restart_count() }
inline write_permit(n) { permit[n] = ledger[n] }

inline store(n, stage) {
    ledger[n] = stage;
#ifndef LATE_PERMIT
    write_permit(n)
#endif
}

/* `holds._update_foreign_hold`. A node that was elsewhere during a stall is taken as pending: with a daemon, its loss would end the lease. */
inline master_enters_ring() {
    if
    :: !ENOUGH(ledger[MASTER], seen & RING(MASTER)) && (leased || !ENOUGH(ledger[MASTER], RING(MASTER))) -> end_lease()
    :: else
    fi;
    if
    :: !lapsed && HAS(seen, HOLDER) && !HAS(RING(MASTER), HOLDER) -> count = 0
#ifndef TRUSTS_PENDING
    :: !lapsed && stalled -> count = 0
#endif
    :: else
    fi;
    seen = RING(MASTER);
    stalled = 0;
    silence = 0
}

inline partition(ring) {
    if
    :: HAS(together | ring, HOLDER) -> forget_beat()
    :: else
    fi;
    together = ring;
    if
    :: RING(MASTER) == seen && !stalled
    :: RING(MASTER) != seen && !HAS(ring, MASTER) -> stalled = 1
    :: else -> master_enters_ring()
    fi;
    skip
}

inline tick() {
    left = MORE(left - 1, 0);
    runs = MORE(runs - 1, 0);
    count = (leased -> LESS(count + 1, TIMEOUT) : 0);
    silence = LESS(silence + 1, TIMEOUT);
    if
    :: beat > 1 -> beat--
    :: else -> forget_beat()
    fi;
    skip
}

#define FORMS(ring) :: d_step { together != ring -> partition(ring) }
#define LEARNS(n, from) :: d_step { HAS(RING(n), from) && ledger[n] < ledger[from] -> store(n, ledger[from]) }
#define ANSWERS(n) :: d_step { heard[HOLDER] != NONE && HAS(RING(HOLDER), n) && (n != MASTER || listens) -> heard[n] = permit[n] }

active proctype cluster() {
    if
    :: stays = MASTER
    :: LAST -> stays = OTHER
    :: LAST -> stays = HOLDER
    fi;
    do
    :: d_step { runs > 1 -> tick() }    /* after the reset, nothing can go wrong */
    FORMS(0) FORMS(3) FORMS(5) FORMS(6) FORMS(7)
    :: d_step { stalled -> master_enters_ring() }

    /* The votes. Each stage needs a lease, and the commit of the last stage. */
    :: d_step {
        ledger[stays] < LAST && ENOUGH(ledger[stays], STORED(ledger[stays]) & RING(stays)) ->
        if
        :: stays == HOLDER -> restart_count()
        :: else
        fi;
        store(stays, ledger[stays] + 1)
    }
    LEARNS(0, 1) LEARNS(0, 2) LEARNS(1, 0) LEARNS(1, 2) LEARNS(2, 0) LEARNS(2, 1)

    /* The holder's daemon. A lease begins a new hold. */
    :: d_step { HOLDER_LEASES -> prolong(LEASE); restart_count() }

    /* The holder's keeper beats, gets its beat back, hears the others, and renews. */
    :: d_step { MAY_RENEW -> forget_beat(); beat = LEASE }
    :: d_step {
        beat && heard[HOLDER] == NONE ->
        heard[HOLDER] = permit[HOLDER];
        silence = (listens && HAS(RING(HOLDER), MASTER) -> 0 : silence)
    }
    ANSWERS(OTHER) ANSWERS(MASTER)
    :: d_step { MAY_RENEW && (CONFIRMS(1) || CONFIRMS(3) || CONFIRMS(5) || CONFIRMS(7)) -> prolong(beat); forget_beat() }

    /* The master's keeper dies, starts, and reports when its own beat is back. */
#ifdef DEAF
    :: listens = !listens
#else
    :: d_step { listens = 0; silence = TIMEOUT }
    :: d_step { !listens -> listens = 1; silence = 0 }
#endif
    :: d_step { listens && !stalled && RENEWABLE -> count = LESS(count, silence); lapsed = count >= LEASE }

    /* The master's daemon starts, renews its lease, and starts the VM. */
    :: d_step { !stalled -> write_permit(MASTER); end_lease() }
    :: d_step { MASTER_LEASES -> leased = 1; lapsed = lapsed || (!HAS(seen, HOLDER) && count >= LEASE) }
    :: d_step { MASTER_LEASES && count == TIMEOUT && !RENEWABLE -> assert(!runs) }
    od
}
