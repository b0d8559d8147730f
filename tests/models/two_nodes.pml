/* The rule by which one node of two goes on alone (core/ledger/sync.py, core/fencing/surviving_half.py; safety rule 25).
 *
 * Checked: every commit descends from all earlier commits, so the ledger's history never splits. And while a node goes on alone,
 * with or without the device's vote, the other takes nothing.
 * Faults: cuts, also between the two deliveries of one message; power losses; restarts of a daemon; writes that lag.
 * With DEVICE, a quorum device votes for one node at a time and may change sides. Without it, two_node is set.
 * Time is left out: a timeout is a proof only after the lost node has noticed its lapse. The simulator checks that order.
 * With RECOVER, an operator recovers a node once. The named node meets it before its listening ends, as safety.md assumes.
 * leaving.pml has the node that hands its vote back.
 */
// holds: -DSEQ=4
// holds: -DSEQ=4 -DDEVICE
// holds: -DSEQ=3 -DDEVICE -DRECOVER
// fails: -DSEQ=3 -DDEVICE -DRECOVER -DNO_LISTENING
// fails: -DSEQ=4 -DDEVICE -DSTALE_TAKES
// fails: -DSEQ=4 -DBOOT_IGNORED
// fails: -DSEQ=4 -DNO_RETURNING
// fails: -DSEQ=4 -DNO_RESIGNING
// fails: -DSEQ=4 -DDEVICE -DLAPSE_IGNORED
// fails: -DSEQ=4 -DDEVICE -DOPENS_ANYWAY

#define o (1 - i)
#define NONE 0      /* the rows: in sync, but without a row of this boot */
#define BOOT 1      /* in sync, with the boot id that the node has now */
#define OUT 2
#define RETURNING 3

typedef Ledger {
    byte term;
    bit index;      /* a term has its start, and one change */
    byte row[2];
    bit whole       /* only for the check: it descends from the last commit */
}
Ledger l[4];        /* 0 and 1 are in memory, 2 and 3 on the disks */
#define DISK(n) l[2 + (n)]
#define SAME(a, b) (a.term == b.term && a.index >= b.index)
#define NEWER(a, b) (a.term > b.term || (a.term == b.term && a.index > b.index))

bit up[2], open[2], committed[2], proof[2], unproven[2], leaving[2], lapsed[2], view, vote;
bit listens[2], named[2], recovered;
byte ring[2];       /* corosync's ring sequence, which survives a boot */
hidden byte k, from, next;

#ifdef DEVICE
#define QUORATE (view || (ALONE -> !listens[i] : vote == i && l[i].row[i] < OUT))
#define CURRENT (l[i].row[i] == BOOT && unproven[i])
#else
#define QUORATE (view || (ALONE -> !listens[i] : l[i].row[i] < OUT))
#define CURRENT (l[i].row[i] == BOOT && !leaving[i])
#endif
#define ALONE (l[i].row[o] == OUT)
#ifdef STALE_TAKES
#define TAKES (up[i] && !view && QUORATE)
#else
#define TAKES (up[i] && !view && QUORATE && (ALONE || CURRENT))
#endif
#define OTHER_GOES_ON (up[o] && !listens[o] && l[o].row[i] == OUT)
#define STORED (SAME(DISK(i), l[i]) && (ALONE || (view && SAME(DISK(o), l[i]))))

inline copy(a, b) {
    a.term = b.term; a.index = b.index; a.row[0] = b.row[0]; a.row[1] = b.row[1]; a.whole = b.whole
}

inline part() {
    if
    :: view -> view = 0; open[0] = 0; open[1] = 0; committed[0] = 0; committed[1] = 0
    :: else
    fi
}

inline daemon_ends(n) {
    part(); copy(l[n], DISK(n));
    open[n] = 0; committed[n] = 0; proof[n] = 0; unproven[n] = 0; leaving[n] = 0;
#ifndef NO_LISTENING
    listens[n] = listens[n] || named[n];    /* its disk still has a former boot */
#endif
    skip
}

inline power_off(n) {
    daemon_ends(n); up[n] = 0;
#if defined(RECOVER) && !defined(NO_LISTENING)
    listens[n] = 1;
#endif
#ifndef BOOT_IGNORED
    for (k : 0 .. 3) { l[k].row[n] = (l[k].row[n] == BOOT -> NONE : l[k].row[n]) }
#endif
    skip
}

inline open_alone(n) {
    ring[n]++; l[n].term = ring[n]; l[n].index = 0; open[n] = 1; committed[n] = 0; proof[n] = 0
}

/* Node n delivers the term of a view of both. */
inline begin(n) {
    l[n].term = next; l[n].index = 0; open[n] = 1; committed[n] = 0; proof[n] = 0; lapsed[n] = 0; listens[n] = 0;
    for (k : 0 .. 1) {
        if
#ifdef NO_RETURNING
        :: l[n].row[k] == OUT -> l[n].row[k] = BOOT
#else
        :: l[n].row[k] == OUT -> l[n].row[k] = RETURNING
#endif
#ifndef NO_RESIGNING
        :: l[n].row[k] == BOOT && leaving[k] -> l[n].row[k] = NONE
#endif
        :: else
        fi
    }
    skip
}

/* Node n delivers the master's change. */
inline append(n) {
    l[n].index = 1;
    for (k : 0 .. 1) { l[n].row[k] = (l[n].row[k] == OUT -> OUT : (leaving[k] -> NONE : BOOT)) }
    skip
}

proctype node(bit i) {
    do
    :: d_step { !up[i] -> up[i] = 1 }
    :: d_step { up[i] -> power_off(i) }
    :: d_step { up[i] -> daemon_ends(i) }
    :: d_step { view -> part() }
    :: d_step { up[i] && !view && ring[i] < SEQ -> ring[i]++; open[i] = 0; committed[i] = 0 }
    :: d_step { up[i] && NEWER(l[i], DISK(i)) -> copy(DISK(i), l[i]) }

    /* A view of both. If the link fails again at once, only this node delivers the term. */
    :: atomic {
        up[0] && up[1] && !view && ring[0] < SEQ && ring[1] < SEQ ->
        if
        :: d_step {
            next = (ring[0] > ring[1] -> ring[0] : ring[1]) + 1; ring[0] = next; ring[1] = next;
            from = (NEWER(l[1], l[0]) -> 1 : 0); copy(l[1 - from], l[from]); begin(0); begin(1); view = 1
        }
        :: d_step {
            next = (ring[0] > ring[1] -> ring[0] : ring[1]) + 1; ring[0] = next; ring[1] = next;
            from = (NEWER(l[1], l[0]) -> 1 : 0); copy(l[i], l[from]); begin(i); open[i] = 0; open[o] = 0; committed[o] = 0
        }
        fi
    }
    :: d_step { open[i] && committed[i] && !l[i].index && view -> append(0); append(1) }
    :: d_step { open[i] && committed[i] && !l[i].index -> append(i); part() }

    :: d_step {
        open[i] && QUORATE && STORED ->
        assert(l[i].whole);
        committed[i] = 1; unproven[i] = 1; lapsed[i] = 0;
        for (k : 0 .. 3) { l[k].whole = l[k].whole && !NEWER(l[i], l[k]) && l[k].term == l[i].term }
        skip
    }

    /* The node is alone. */
    :: assert(!(TAKES && OTHER_GOES_ON))
#ifdef RECOVER
    :: d_step { up[i] && listens[i] && !named[i] -> listens[i] = 0 }
    :: d_step { named[i] && DISK(i).whole -> named[i] = 0 }
    :: d_step {
        up[i] && !up[o] && !ALONE && !recovered && ring[i] < SEQ && ring[o] < SEQ ->
        recovered = 1; named[o] = 1; listens[i] = 0; ring[i] = (ring[0] > ring[1] -> ring[0] : ring[1]);
        open_alone(i); l[i].row[i] = NONE; l[i].row[o] = OUT; l[i].whole = 1; copy(DISK(i), l[i]); l[o].whole = 0; DISK(o).whole = 0
    }
#endif
    :: d_step { up[i] && !view && !open[i] && QUORATE && ALONE && ring[i] < SEQ -> open_alone(i) }
    :: d_step { up[i] && !view && !ALONE && QUORATE && CURRENT -> power_off(o); proof[i] = 1 }
    :: d_step {
        up[i] && !view && !ALONE && QUORATE && CURRENT && proof[i] && l[i].row[i] != RETURNING && ring[i] < SEQ ->
        open_alone(i); l[i].row[o] = OUT
    }
#ifdef OPENS_ANYWAY
    :: d_step { up[i] && !view && !ALONE && QUORATE && ring[i] < SEQ -> open_alone(i) }
#endif

#ifdef DEVICE
    :: d_step { vote != i -> vote = i; proof[o] = 0 }
    :: d_step {
        !view && vote != i -> lapsed[i] = 1; open[i] = 0; committed[i] = 0;
#ifndef LAPSE_IGNORED
        unproven[i] = 0
#endif
    }
    :: d_step { up[i] && !view && vote == i && lapsed[o] -> proof[i] = 1 }
#else
    :: d_step { up[i] && !leaving[i] -> leaving[i] = 1; part() }
    :: d_step { view && leaving[i] && DISK(i).term == l[i].term -> daemon_ends(i); proof[o] = 1 }
#endif
    od
}

init {
    d_step {
        for (k : 0 .. 3) { l[k].whole = 1; l[k].row[0] = BOOT; l[k].row[1] = BOOT; l[k].index = 1 }
        for (k : 0 .. 1) { up[k] = 1; open[k] = 1; committed[k] = 1; unproven[k] = 1 }
        view = 1
    }
    atomic { run node(0); run node(1) }
}
