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
    RowVerdict verdict;
} RowLock;

/* The locks for the coming results of a plan, in the plan's order. Each result has `width` of them. */
typedef struct {
    RowLock *locks;
    int width;
    int count;       /* The number of results: at most BATCH_KEYS_MAX. */
    bool is_changed; /* The plan changes each row, so a row's later results take no lock. */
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
