/* Takes the row locks that a plan is about to ask for, many with each request. It never waits for a row.
 *
 * The executor then asks for each row as usual, and finds its lock in the transaction's buffer. So a lock that is left
 * out here only costs a request.
 */

#pragma once

#include "../format/rows.h"
#include "../transaction/transaction.h"

/* What a request has found out about a row that it hasn't locked. */
typedef enum { ROW_IS_UNJUDGED, ROW_IS_REPLACED, ROW_IS_DELETED, ROW_IS_SKIPPED } RowVerdict;

typedef struct {
    Row row; /* The version that the plan has read. Without a value, there is nothing to lock. */
    LockTupleMode mode;
    bool is_uncertain;        /* Only the executor can tell whether it locks the row, or in which mode. */
    bool is_for_this_version; /* For a newer version, the executor may take a weaker lock. */
    bool steers;              /* In a result's first lock: which rows come later depends on the result's versions. */
    RowVerdict verdict;
} RowLock;

/* The locks for the coming results of a plan, in the plan's order. Each result has `width` of them. */
typedef struct {
    RowLock *locks;
    int width;
    int count;       /* The number of results. At most BATCH_KEYS_MAX of them have a lock in the same mode. */
    bool is_changed; /* The plan changes each row, so a row's later results take no lock. */
    bool drops_lost; /* The plan passes a result whose row is deleted or skipped, and still comes to all later ones. */
    bool may_be_undone; /* Both requests of a round may have to be given back. */
} ComingLocks;

/* What a plan's requests have shown about the rows that others hold. It begins zeroed. */
typedef struct {
    int suspect_count; /* One of the next so many results has a held row. */
    int count_max;     /* After a held row, the next request covers only so many results. */
} Contention;

/* Whether the executor would send a request for this lock. */
bool row_lock_is_missing(const RowLock *lock);

/* Locks the rows of the first results, up to the first result that has a held row. Returns how many results the
 * executor may now get, at least 1.
 */
int lock_round_until_held(ComingLocks coming, Contention *contention);

/* For SKIP LOCKED: locks the free rows of all results, and marks the others as skipped. False: the nodes can't do that
 * now, so the caller has to use lock_round_until_held.
 */
bool lock_round_skipping_held(ComingLocks coming);

/* Like either of these, for results that the plan reaches only if those that steer are as it has read them.
 * The round ends with the first that isn't, and keeps no lock of a later one. If any steers, the round may
 * take at most two requests, with no row in common.
 */
int lock_round_until_changed(ComingLocks coming, Contention *contention, bool skips_held);

/* Whether the transaction holds one of a result's rows in a newer version than the plan has read. */
bool row_locks_have_changed(const RowLock *result, int width);
