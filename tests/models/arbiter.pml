/* The arbiter on the heartbeat disk (corolistener/core/disk/arbiter.py; safety rule 29).
 *
 * The model has no clock: every step may be delayed for any time, which covers paused nodes and slow disks. A node may see
 * itself in any half at any moment, whatever the others see. A daemon may die at any moment, and its write may land later.
 *
 * Checked: two different halves never hold the vote together; a half goes on only with the newest ledger; and a node that
 * alone has the newest ledger is never refused, not even after a boot. A half that has resigned does not bid (leaving.pml).
 */
// holds: -DNODES=2 -DBALLOTS=4 -DCRASHES=2 -DMERGES=0
// holds: -DNODES=2 -DBALLOTS=4 -DCRASHES=1 -DMERGES=1
// holds: -DNODES=4 -DBALLOTS=2 -DCRASHES=0 -DMERGES=0 -DSPLITS=3
// fails: -DNO_SECOND_READ      the vote is held as soon as the mark is written
// fails: -DNO_BALLOTS          a higher ballot does not stop a lower one
// fails: -DNO_MARKS            a rival overrules a holder that is silent, as after a timeout
// fails: -DANY_MARK_REFUSES    a mark that never counted refuses the winner after its boot
// fails: -DFORGETS             a new daemon does not continue the mark of the former one
// fails: -DFORGETS_BALLOT -DNODES=2 -DBALLOTS=4 -DCRASHES=2 -DMERGES=0      a new daemon withdraws the former one's ballot
// fails: -DLATE_WRITE_WINS     the write of a dead daemon lands over a newer one
// fails: -DCLEARS_EARLY        the mark is cleared when the other node is back, before it is in sync
// fails: -DTRUSTS_COROSYNC     the lease counts the vote for as long as votequorum does

#ifndef NODES
#define NODES 2
#define BALLOTS 3
#define CRASHES 1
#define MERGES 1
#endif
#ifdef SPLITS  /* four nodes: each first enters a half, in turn */
#define MAY_SPLIT (splits < SPLITS && (splits >= ACTORS || splits == me))
#else
#define MAY_SPLIT (view[me] != BIT(me))
#endif
#define ACTORS (NODES > 2 -> NODES - 1 : NODES)  /* of four nodes, the last one follows its half and writes nothing */
#define ALL ((1 << NODES) - 1)
#define BIT(n) (1 << (n))
#define SIZE(set) (((set) & 1) + ((set) >> 1 & 1) + ((set) >> 2 & 1) + ((set) >> 3 & 1))
#define RANK(ballot, n) ((ballot) * NODES + (n))
#define COPY(to, from) to.ballot = from.ballot; to.marked = from.marked; to.mark = from.mark
#define WIPE(it) it.ballot = 0; it.marked = 0; it.mark = 0
#define SAME(a, b) (a.ballot == b.ballot && a.marked == b.marked && a.mark == b.mark)

/* `mark` is the set of nodes that are left out, and `marked` the ballot in which it was written. */
typedef Claim { byte ballot, marked, mark }

Claim disk[NODES], mine[NODES], late[NODES];
bool pending[NODES];    /* late[n] is a write that has not landed, and whose writer has given up or died */
byte view[NODES];
bool synced[NODES];     /* the majority of this node's view has stored the newest ledger */
byte holds[NODES];      /* the half for which this node holds the vote, or 0 */
byte cast[NODES];       /* the half for which votequorum still counts the vote, or 0 */
byte fresh = ALL;       /* the nodes that have the newest ledger */
byte crashes, merges, splits;

#ifdef TRUSTS_COROSYNC
#define LEASE(n) cast[n]
#else
#define LEASE(n) holds[n]
#endif

inline forget() { next = 0; ours = 0; theirs = 0; rival = 0; top = 0 }

inline hold() {
    holds[me] = view[me];
#ifdef TRUSTS_COROSYNC
    cast[me] = view[me];
#endif
    for (n : 0 .. NODES - 1) { assert(LEASE(n) == 0 || LEASE(n) == view[me]) }
    n = 0
}

proctype node(byte me) {
    byte n, out;
    byte bid;           /* the nodes that this process's ballot would leave out */
    byte next;          /* a read takes one cell at a time */
    byte ours, theirs;  /* the highest mark for this half, and the highest that leaves out one of its nodes */
    byte rival, top;    /* the highest ballot of another node, and the highest ballot of all */
    do
    :: atomic {         /* a split */
        MAY_SPLIT ->
#ifdef SPLITS
        splits++;
        if
        :: out = BIT(me ^ 1)                        /* the halves 0 1 and 2 3 */
        :: me > 0 -> out = BIT(3 - me)              /* the half 1 2, which overlaps with both */
        fi;
#endif
        view[me] = BIT(me) | out; synced[me] = false; forget(); out = 0
    }
    :: d_step {         /* a write lands, and hides all earlier writes of this node */
        !SAME(disk[me], mine[me]) || pending[me] ->
        COPY(disk[me], mine[me]); forget();
#ifndef LATE_WRITE_WINS
        pending[me] = false; WIPE(late[me]);
#endif
#ifdef NO_SECOND_READ
        if
        :: mine[me].mark == ALL - view[me] && mine[me].mark && mine[me].marked == mine[me].ballot -> hold()
        :: else
        fi
#endif
    }
    :: d_step { pending[me] -> COPY(disk[me], late[me]); pending[me] = false; WIPE(late[me]) }
    :: d_step {         /* the next cell of a read that began after this process's write */
        2 * SIZE(view[me]) == NODES && holds[me] != view[me] && next < ACTORS && SAME(disk[me], mine[me]) &&
#ifndef LATE_WRITE_WINS
        !pending[me] &&
#endif
        true ->
        n = next; next++;
        top = (disk[n].ballot > top -> disk[n].ballot : top);
        if
        :: n != me && RANK(disk[n].ballot, n) > rival -> rival = RANK(disk[n].ballot, n)
        :: else
        fi;
        if
        :: disk[n].mark & view[me] && RANK(disk[n].marked, n) > theirs -> theirs = RANK(disk[n].marked, n)
        :: disk[n].mark == ALL - view[me] && RANK(disk[n].marked, n) > ours -> ours = RANK(disk[n].marked, n)
        :: else
        fi;
        n = 0
    }
    :: d_step {         /* the decision after a read */
        next == ACTORS && 2 * SIZE(view[me]) == NODES ->
        out = ALL - view[me];
#ifdef NO_BALLOTS
        rival = 0;
#endif
#ifdef NO_MARKS
        theirs = 0;
#endif
#ifdef ANY_MARK_REFUSES
        ours = 0;
#endif
        if
        :: theirs > ours -> assert(NODES > 2 || fresh != BIT(me))
        :: else ->
            if
            :: bid != out || rival > RANK(mine[me].ballot, me) ->
                if
                :: top < BALLOTS -> mine[me].ballot = top + 1; bid = out
                :: else
                fi
            :: else ->
                if
                :: mine[me].mark == out && mine[me].marked == mine[me].ballot -> hold()
                :: else -> mine[me].mark = out; mine[me].marked = mine[me].ballot
                fi
            fi
        fi;
        out = 0; forget()
    }
    :: d_step {         /* the half commits a change */
        LEASE(me) == view[me] && LEASE(me) && fresh != view[me] ->
        for (n : 0 .. NODES - 1) { out = out | (view[n] == view[me] || n == ACTORS -> BIT(n) & view[me] : 0) }
        if
        :: out == view[me] -> assert(fresh & out); fresh = out
        :: else
        fi;
        n = 0; out = 0
    }
    :: d_step {         /* the nodes of the view are in sync again */
#ifdef CLEARS_EARLY
        2 * SIZE(view[me]) > NODES &&
#else
        synced[me] &&
#endif
        (bid || mine[me].mark & view[me]) ->
        holds[me] = 0; forget(); bid = 0; mine[me].mark = mine[me].mark & ~view[me];
        mine[me].marked = (mine[me].mark -> mine[me].marked : 0)
    }
    :: d_step {         /* the daemon dies, and the next one reads its own cell */
        crashes < CRASHES ->
        crashes++;
        if
        :: !SAME(disk[me], mine[me]) -> COPY(late[me], mine[me]); pending[me] = true
        :: else
        fi;
        COPY(mine[me], disk[me]);
#ifdef FORGETS
        mine[me].mark = 0; mine[me].marked = 0;
#endif
#ifdef FORGETS_BALLOT
        mine[me].ballot = mine[me].marked;
#endif
        bid = 0; holds[me] = 0; view[me] = 0; synced[me] = false; forget()
    }
    od
}

/* A majority forms a view. Later it may store a term, if no member has left by then. */
proctype majority() {
    byte n, set, there;
    do
    :: atomic {
        merges < MERGES ->
        merges++;
        if
        :: set = ALL
        :: NODES > 2 -> set = ALL - BIT(0)
        :: NODES > 2 -> set = ALL - BIT(3)
        fi;
        for (n : 0 .. NODES - 1) {
            if
            :: set & BIT(n) -> view[n] = set; synced[n] = false
            :: else
            fi
        }
        n = 0
    }
    :: d_step {
        set ->
        for (n : 0 .. NODES - 1) { there = there | (view[n] == set -> BIT(n) : 0) }
        if
        :: there == set ->
            assert(fresh & set); fresh = set;
            for (n : 0 .. NODES - 1) { synced[n] = synced[n] || set & BIT(n) }
        :: else
        fi;
        n = 0; set = 0; there = 0
    }
    od
}

init {
    byte n;
    atomic {
        for (n : 0 .. ACTORS - 1) { run node(n) }
        run majority()
    }
}
