/* The rule by which leaving nodes hand their votes back (core/ledger/resignation.py, core/ledger/sync.py; safety rule 42).
 *
 * Three nodes. The master may take any nodes out of sync and bring them back, in the two steps of the core.
 * Checked: two rings that share no node never both renew a lease, and the ledger's history never splits.
 * Faults: any partition at any moment; daemons that end, or boot; writes that lag. A node counts by its own ledger alone, as an
 * earlier release does.
 */
// holds: -DVERSIONS=5
// fails: -DVERSIONS=5 -DONE_STEP           the nodes are out of sync at once
// fails: -DVERSIONS=5 -DUNCOMMITTED        the second step does not wait for the commit of the first
// fails: -DVERSIONS=5 -DALWAYS_CONFIRMS    a node that is out of sync confirms the lease of a node that does not know it

#define ALL 7
#define BIT(n) (1 << (n))
#define SIZE(set) (((set) & 1) + ((set) >> 1 & 1) + ((set) >> 2 & 1))
#define MOST(voters, set) (((voters) & (set)) == (voters) || SIZE((voters) & (set)) >= 2)
#define ENOUGH(it, set) (MOST(it.synced, set) && MOST(it.counted, set))
#define COPY(a, b) a.term = b.term; a.index = b.index; a.synced = b.synced; a.counted = b.counted; a.whole = b.whole
#define NEWER(a, b) (a.term > b.term || (a.term == b.term && a.index > b.index))
#define DISK(n) l[3 + (n)]

typedef Ledger {
    byte term, index;
    byte synced;    /* the nodes that are in sync */
    byte counted;   /* these and the returning nodes */
    bit whole       /* only for the check: it descends from the last commit */
}
Ledger l[6];        /* 0 to 2 are in memory, 3 to 5 on the disks */
byte view;          /* the members of the open term; the others are cut off from them */
byte lead;          /* one of them */
bit committed;
byte terms, versions;
hidden byte k, stored, newest;

#ifdef ALWAYS_CONFIRMS
#define SENDS(n, ring) ((ring) & BIT(n))
#else
#define SENDS(n, ring) ((ring) & BIT(n) & (l[n].synced == ALL || ENOUGH(l[n], ring) -> ALL : 0))
#endif
#define HEARD(ring) (SENDS(0, ring) | SENDS(1, ring) | SENDS(2, ring))
#define LEASED(n, ring) (SENDS(n, ring) && ENOUGH(l[n], HEARD(ring)))
#define ANY_LEASE(ring) (LEASED(0, ring) || LEASED(1, ring) || LEASED(2, ring))

inline change(in_sync, with) {
    stored = in_sync; newest = with; versions++; committed = 0;
    for (k : 0 .. 2) {
        if
        :: view & BIT(k) -> l[k].index++; l[k].synced = stored; l[k].counted = newest
        :: else
        fi
    }
    skip
}

inline open_term(members) {
    newest = 3;
    for (k : 0 .. 2) { newest = (members & BIT(k) && (newest == 3 || NEWER(l[k], l[newest])) -> k : newest) }
    if
    :: LEASED(newest, members) ->
        terms++; versions++; view = members; lead = newest; committed = 0;
        l[lead].term = terms; l[lead].index = 0; l[lead].counted = l[lead].counted | members;
        for (k : 0 .. 2) { if :: members & BIT(k) -> COPY(l[k], l[lead]) :: else fi }
    :: else
    fi;
    skip
}

inline keep(staying) {
#ifdef ONE_STEP
    change(staying, staying)
#else
    change(staying, l[lead].counted)
#endif
}

#define OPENS(members) :: d_step { versions < VERSIONS -> open_term(members) }
#define MAY_CHANGE (view && committed && versions < VERSIONS)
#define KEEPS(staying) :: d_step { MAY_CHANGE && (view & l[lead].synced & staying) == staying && l[lead].synced != staying -> keep(staying) }
#define NODE(n) \
    :: d_step { NEWER(l[n], DISK(n)) -> COPY(DISK(n), l[n]) } \
    :: d_step { NEWER(l[n], DISK(n)) -> COPY(l[n], DISK(n)); view = (view & BIT(n) -> 0 : view) }

active proctype cluster() {
    d_step { for (k : 0 .. 5) { l[k].synced = ALL; l[k].counted = ALL; l[k].whole = 1 } view = ALL; committed = 1 }
    do
    OPENS(1) OPENS(2) OPENS(3) OPENS(4) OPENS(5) OPENS(6) OPENS(7)
    KEEPS(1) KEEPS(2) KEEPS(3) KEEPS(4) KEEPS(5) KEEPS(6)
    NODE(0) NODE(1) NODE(2)
    :: d_step {
#ifdef UNCOMMITTED
        view && versions < VERSIONS &&
#else
        MAY_CHANGE &&
#endif
        l[lead].synced != l[lead].counted -> change(l[lead].synced, l[lead].synced)
    }
    :: d_step { MAY_CHANGE && l[lead].synced != l[lead].counted -> change(l[lead].counted, l[lead].counted) }
    :: d_step { MAY_CHANGE && l[lead].counted != ALL && SIZE(view & l[lead].synced) >= 2 -> change(l[lead].synced, ALL) }
    :: d_step {
        view && !committed ->
        stored = 0;
        for (k : 0 .. 2) { stored = stored | (view & BIT(k) && DISK(k).term == l[lead].term && !NEWER(l[lead], DISK(k)) -> BIT(k) : 0) }
        if
        :: ENOUGH(l[lead], stored) ->
            assert(l[lead].whole); committed = 1;
            for (k : 0 .. 5) { l[k].whole = l[k].whole && !NEWER(l[lead], l[k]) && l[k].term == l[lead].term }
        :: else
        fi;
        skip
    }
    :: d_step { for (k : 0 .. 2) { assert(!(ANY_LEASE(BIT(k)) && ANY_LEASE(ALL - BIT(k)))) } skip }
    :: d_step { assert(ANY_LEASE(1) + ANY_LEASE(2) + ANY_LEASE(4) <= 1) }
    od
}
