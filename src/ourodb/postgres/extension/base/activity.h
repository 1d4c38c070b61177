/* Counts clients' logins, statements, commits, aborts and waits for the node's metrics, and notes slow statements. */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

/* WAIT_TRANSACTION is a WAIT_LOCK that has met the row's holder. */
typedef enum { WAIT_READ, WAIT_LOCK, WAIT_TRANSACTION, WAIT_COMMIT, WAIT_LOAD, WAIT_NONE } Wait;

/* Must be initialized last, since a commit's time runs from this file's callback on. */
void activity_init(void);

/* Begins a wait, or gives the present one another cause. */
void activity_wait(Wait cause);

/* Returns the event for pg_stat_activity. A wait for a row's holder, on any server, shows as one for a lock. */
uint32 activity_wait_event(void);

/* Ends the present wait, as an abort does too. */
void activity_end_wait(void);

typedef enum { ROWS_READ, ROWS_WRITTEN, ROW_USES } RowUse;

/* Counts rows for the list of the hottest tables. */
void activity_count_rows(Relation table, RowUse use, int count);

/* Notes how far the slowest replication slot is behind. */
void activity_note_slot_lag(int64 seconds);

/* Notes whether the rules for logins keep anybody out. The node then does so at its other ports. */
void activity_note_rules(bool check_logins);

/* The keys and spans that this backend has found in the cache, and those that it has missed. */
typedef struct {
    uint64 hits;
    uint64 misses;
} CacheCounts;

extern CacheCounts cache_counts;
