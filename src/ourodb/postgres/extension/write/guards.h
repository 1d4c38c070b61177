/* The locks with which the writers of a guarded index keep conflicting rows out. */

#pragma once

#include "../format/layouts.h"

/* What the writer of one entry has to lock: a key, or some leaves of the tree of cells under that key. */
typedef struct Guard {
    Bytes key; /* NO_BYTES if no other transaction can write a conflicting row. */
    int bits;  /* The tree has 2^bits leaves. 0: the key has no tree. */
    uint64 first;
    uint64 last;
} Guard;

Guard guard_for(IndexLayout *layout, const Datum *values, const bool *nulls);

/* Waits for all transactions that have added or deleted a row that may conflict, and keeps later ones waiting until this
 * one ends. Takes the cells of all guards in one order.
 */
void guards_lock(const Guard *guards, int count);

/* Locks guards without waiting, and claims distinct keys in the same request, which gives them their stored values.
 * With FLAG_IF_ABSENT, a key with a value stays unlocked. False: another transaction holds one of all these, and nothing
 * was locked.
 */
bool guards_lock_if_free(const Guard *guards, int count, Pair *claimed, int claimed_count, int flags);
