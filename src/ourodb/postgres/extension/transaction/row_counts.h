/* How many rows each table has, and how many have changed since they were last counted.
 *
 * CREATE TABLE, TRUNCATE and ANALYZE *recount* a table. After that each server adds up its own commits.
 */

#pragma once

#include "../base/bytes.h"

#include "utils/pgstat_internal.h"
#include "utils/relcache.h"

/* Counts of the same recount add up, and those of a later one replace them. This is a stored format. */
typedef struct {
    int64 counted_at;   /* The time of the recount, or 0 if none is known. */
    int64 counted_rows; /* Its result, or ROWS_UNKNOWN after a reset of the statistics. */
    int64 added;        /* Inserts less deletes. */
    int64 changed;
    int64 analyzer; /* The seat that first saved changes. Its autovacuum analyzes the table. */
} RowCounts;

enum { ROWS_UNKNOWN = -1, KIND_OF_COUNTS = PGSTAT_KIND_CUSTOM_MAX };

/* What a server keeps of a relation, as a custom kind of PostgreSQL's cumulative statistics. */
typedef struct {
    PgStatShared_Common header;
    PgStat_StatTabEntry saved;  /* The part of PostgreSQL's own counters that the store has. */
    PgStat_StatTabEntry saving; /* What that part becomes once the commit in flight has succeeded. */
    RowCounts stored;           /* As last read from the store. */
    RowCounts unsaved;
    bool is_dropped;
} SharedCounts;

void row_counts_init(void);

/* Whether a relation exists, and is neither temporary nor a system catalog. */
bool relation_has_shared_counts(Oid relation);

/* Locks a relation's entry. Returns NULL if there is none, and none is to be created. */
SharedCounts *shared_counts_lock(Oid database, Oid relation, bool creates);
void shared_counts_unlock(SharedCounts *counts);

void row_counts_add(RowCounts *total, RowCounts part);
static inline int64 row_counts_live(RowCounts counts) { return Max(0, Max(counts.counted_rows, 0) + counts.added); }

/* The stored counts with this server's own. It takes no request, and lacks the other servers' last seconds. */
RowCounts row_counts_known(Oid database, Oid table);
/* What the open transaction has changed in a table. If it has truncated the table, these counts replace all others. */
RowCounts row_counts_of_transaction(Relation table);
/* Estimates the rows that the open transaction sees in a table, without a request. */
double row_counts_estimate(Relation table);

/* Makes the open transaction's commit a recount. `rows` includes the transaction's own changes. */
void row_counts_note_recount(Relation table, int64 rows);
/* Makes the commit of a VACUUM a recount. The changes until now still count towards the next ANALYZE. */
void row_counts_note_vacuum(Relation table, int64 rows);
/* Takes over a committed recount, unless a later one is known. */
void row_counts_adopt(Oid database, Oid table, RowCounts recount);
/* Takes over the recount in a note of the catalog's log, if it has one. */
void row_counts_adopt_note(const Pair *note);
