/* The counters of tables and indexes in the store, and what this server has yet to add to them.
 *
 * The key `COUNTERS_KEY | database | relation` has the sum that all servers have saved. COUNTERS_KEY itself has a
 * version, which each writer locks and raises. All requests take the side connection.
 */

#pragma once

#include "../base/moments.h"
#include "../transaction/row_counts.h"

#include "nodes/pg_list.h"

/* The counters that only rise: each function, its field, how two values combine, and how it returns the result. */
#define EACH_STORED_COUNTER(X)                                                                                         \
    X(F_PG_STAT_GET_NUMSCANS, numscans, sum, as_count)                                                                 \
    X(F_PG_STAT_GET_TUPLES_RETURNED, tuples_returned, sum, as_count)                                                   \
    X(F_PG_STAT_GET_TUPLES_FETCHED, tuples_fetched, sum, as_count)                                                     \
    X(F_PG_STAT_GET_TUPLES_INSERTED, tuples_inserted, sum, as_count)                                                   \
    X(F_PG_STAT_GET_TUPLES_UPDATED, tuples_updated, sum, as_count)                                                     \
    X(F_PG_STAT_GET_TUPLES_DELETED, tuples_deleted, sum, as_count)                                                     \
    X(F_PG_STAT_GET_TUPLES_HOT_UPDATED, tuples_hot_updated, sum, as_count)                                             \
    X(F_PG_STAT_GET_TUPLES_NEWPAGE_UPDATED, tuples_newpage_updated, sum, as_count)                                     \
    X(F_PG_STAT_GET_BLOCKS_FETCHED, blocks_fetched, sum, as_count)                                                     \
    X(F_PG_STAT_GET_BLOCKS_HIT, blocks_hit, sum, as_count)                                                             \
    X(F_PG_STAT_GET_VACUUM_COUNT, vacuum_count, sum, as_count)                                                         \
    X(F_PG_STAT_GET_AUTOVACUUM_COUNT, autovacuum_count, sum, as_count)                                                 \
    X(F_PG_STAT_GET_ANALYZE_COUNT, analyze_count, sum, as_count)                                                       \
    X(F_PG_STAT_GET_AUTOANALYZE_COUNT, autoanalyze_count, sum, as_count)                                               \
    X(F_PG_STAT_GET_TOTAL_VACUUM_TIME, total_vacuum_time, sum, as_duration)                                            \
    X(F_PG_STAT_GET_TOTAL_AUTOVACUUM_TIME, total_autovacuum_time, sum, as_duration)                                    \
    X(F_PG_STAT_GET_TOTAL_ANALYZE_TIME, total_analyze_time, sum, as_duration)                                          \
    X(F_PG_STAT_GET_TOTAL_AUTOANALYZE_TIME, total_autoanalyze_time, sum, as_duration)                                  \
    X(F_PG_STAT_GET_LASTSCAN, lastscan, latest, as_time)                                                               \
    X(F_PG_STAT_GET_LAST_VACUUM_TIME, last_vacuum_time, latest, as_time)                                               \
    X(F_PG_STAT_GET_LAST_AUTOVACUUM_TIME, last_autovacuum_time, latest, as_time)                                       \
    X(F_PG_STAT_GET_LAST_ANALYZE_TIME, last_analyze_time, latest, as_time)                                             \
    X(F_PG_STAT_GET_LAST_AUTOANALYZE_TIME, last_autoanalyze_time, latest, as_time)

typedef struct {
    Oid database;
    Oid relation;
    RowCounts rows;
    PgStat_StatTabEntry counters;
} Counted;

/* One relation; without that a whole database; and without that all. */
typedef struct {
    Oid database;
    Oid relation;
} Scope;

void counted_add(Counted *total, const Counted *part);
/* Whether a server's part would add nothing to the stored counters. */
bool counted_is_saved(const Counted *part);

uint64 stored_counters_version(Moment *moment);
/* Returns a list of Counted, in the order of their keys. */
List *stored_counters_read(Scope scope, Moment moment);
Bytes stored_counters_key(Scope scope);
Bytes stored_counters_encode(const Counted *counted);
/* Decodes a pair, whose value may be absent. */
Counted stored_counters_decode(Pair pair);

/* Keeps all other writers out until the commit, and returns the version. */
uint64 stored_counters_lock(void);
/* Commits ascending pairs with the next version. */
void stored_counters_commit(uint64 version, const Pair *pairs, int count);
/* The same for a list of Pair. */
void stored_counters_commit_list(uint64 version, List *writes);

/* Lists the users' relations that this server has counters of, as Scope, in the order of their keys. */
List *local_counters_list(Scope scope);
/* Returns what the store lacks of this server's counters. With `begins_save`, it notes that they are being saved. */
Counted local_counters_unsaved(Scope one, bool begins_save);
