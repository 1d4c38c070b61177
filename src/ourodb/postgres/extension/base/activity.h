/* Counts clients' statements, commits, aborts and waits for the node's metrics, and notes slow statements. */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

/* WAIT_TRANSACTION is a WAIT_LOCK that has met the row's holder. */
typedef enum { WAIT_READ, WAIT_LOCK, WAIT_TRANSACTION, WAIT_COMMIT, WAIT_LOAD, WAIT_NONE } Wait;

/* Call it last: a commit's time runs from this part's callback on. */
void activity_init(void);

/* Begins a wait, or gives the present one another cause. */
void activity_wait(Wait cause);

/* For pg_stat_activity. The wait for a row's holder is one for a lock, also if the holder is on another server. */
uint32 activity_wait_event(void);

/* An abort ends a wait, too. */
void activity_end_wait(void);

typedef enum { ROWS_READ, ROWS_WRITTEN, ROW_USES } RowUse;

/* Counts rows for the list of the hottest tables. */
void activity_count_rows(Relation table, RowUse use, int count);

/* The keys and spans that this backend has found in the cache, and those that it has missed. */
typedef struct {
    uint64 hits;
    uint64 misses;
} CacheCounts;

extern CacheCounts cache_counts;
