/* Replaces the built-in functions behind pg_stat_database, pg_stat_database_conflicts and pg_stat_user_functions.
 *
 * A function's row has its OID in place of the user, and lies among those of the databases.
 */

#include "database_counters.h"

#include "../base/builtins.h"
#include "../base/gateway.h"
#include "../format/catalog_keys.h"
#include "../transaction/row_counts.h"
#include "stats_shares.h"

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"

/* Each function, its name and its field in PostgreSQL, and how it returns the result. Stored rows have this order. */
#define EACH_COUNTER(X)                                                                                                \
    X(STAT_RESET_TIME, stat_reset_time, entry->stat_reset_timestamp, as_time)                                          \
    X(XACT_COMMIT, xact_commit, entry->xact_commit, as_count)                                                          \
    X(XACT_ROLLBACK, xact_rollback, entry->xact_rollback, as_count)                                                    \
    X(BLOCKS_FETCHED, blocks_fetched, entry->blocks_fetched, as_count)                                                 \
    X(BLOCKS_HIT, blocks_hit, entry->blocks_hit, as_count)                                                             \
    X(TUPLES_RETURNED, tuples_returned, entry->tuples_returned, as_count)                                              \
    X(TUPLES_FETCHED, tuples_fetched, entry->tuples_fetched, as_count)                                                 \
    X(TUPLES_INSERTED, tuples_inserted, entry->tuples_inserted, as_count)                                              \
    X(TUPLES_UPDATED, tuples_updated, entry->tuples_updated, as_count)                                                 \
    X(TUPLES_DELETED, tuples_deleted, entry->tuples_deleted, as_count)                                                 \
    X(CONFLICT_TABLESPACE, conflict_tablespace, entry->conflict_tablespace, as_count)                                  \
    X(CONFLICT_LOCK, conflict_lock, entry->conflict_lock, as_count)                                                    \
    X(CONFLICT_SNAPSHOT, conflict_snapshot, entry->conflict_snapshot, as_count)                                        \
    X(CONFLICT_LOGICALSLOT, conflict_logicalslot, entry->conflict_logicalslot, as_count)                               \
    X(CONFLICT_BUFFERPIN, conflict_bufferpin, entry->conflict_bufferpin, as_count)                                     \
    X(CONFLICT_STARTUP_DEADLOCK, conflict_startup_deadlock, entry->conflict_startup_deadlock, as_count)                \
    X(CONFLICT_ALL, conflict_all, all_conflicts(entry), as_count)                                                      \
    X(TEMP_FILES, temp_files, entry->temp_files, as_count)                                                             \
    X(TEMP_BYTES, temp_bytes, entry->temp_bytes, as_count)                                                             \
    X(DEADLOCKS, deadlocks, entry->deadlocks, as_count)                                                                \
    X(BLK_READ_TIME, blk_read_time, entry->blk_read_time, as_milliseconds)                                             \
    X(BLK_WRITE_TIME, blk_write_time, entry->blk_write_time, as_milliseconds)                                          \
    X(SESSIONS, sessions, entry->sessions, as_count)                                                                   \
    X(SESSION_TIME, session_time, entry->session_time, as_milliseconds)                                                \
    X(ACTIVE_TIME, active_time, entry->active_time, as_milliseconds)                                                   \
    X(IDLE_IN_TRANSACTION_TIME, idle_in_transaction_time, entry->idle_in_transaction_time, as_milliseconds)            \
    X(SESSIONS_ABANDONED, sessions_abandoned, entry->sessions_abandoned, as_count)                                     \
    X(SESSIONS_FATAL, sessions_fatal, entry->sessions_fatal, as_count)                                                 \
    X(SESSIONS_KILLED, sessions_killed, entry->sessions_killed, as_count)                                              \
    X(PARALLEL_WORKERS_TO_LAUNCH, parallel_workers_to_launch, entry->parallel_workers_to_launch, as_count)             \
    X(PARALLEL_WORKERS_LAUNCHED, parallel_workers_launched, entry->parallel_workers_launched, as_count)

#define POSITION(function, name, field, give) AT_##function,
enum { EACH_COUNTER(POSITION) };
enum { AT_CALLS = AT_STAT_RESET_TIME + 1, AT_TOTAL_TIME, AT_SELF_TIME };

static struct {
    bool is_taken;
    bool is_summed;
    MemoryContext memory; /* It ends with the transaction. */
    List *rows;
    TimestampTz statement;
} snapshot;

static int64 all_conflicts(const PgStat_StatDBEntry *entry) {
    return entry->conflict_tablespace + entry->conflict_lock + entry->conflict_snapshot + entry->conflict_logicalslot +
           entry->conflict_bufferpin + entry->conflict_startup_deadlock;
}

static void fill_row(StatsRow *row, const PgStat_StatDBEntry *entry) {
#define FILL(function, name, field, give) row->values[AT_##function] = field;
    EACH_COUNTER(FILL)
}

static void fill_row_of_function(StatsRow *row, const PgStat_StatFuncEntry *entry) {
    row->values[AT_CALLS] = entry->numcalls;
    row->values[AT_TOTAL_TIME] = entry->total_time;
    row->values[AT_SELF_TIME] = entry->self_time;
}

static List *collect(bool has_texts, bool is_for_store) {
    List *rows = NIL;
    dshash_seq_status scan;
    dshash_seq_init(&scan, pgStatLocal.shared_hash, false);
    for (PgStatShared_HashEntry *found; (found = dshash_seq_next(&scan));) {
        bool is_function = found->key.kind == PGSTAT_KIND_FUNCTION;
        if (found->dropped || (!is_function && found->key.kind != PGSTAT_KIND_DATABASE)) continue;
        PgStatShared_Common *shared = dsa_get_address(pgStatLocal.dsa, found->body);
        StatsRow *row = palloc0_object(StatsRow);
        row->database = found->key.dboid;
        row->user = found->key.objid;
        LWLockAcquire(&shared->lock, LW_SHARED);
        if (is_function) fill_row_of_function(row, &((PgStatShared_Function *)shared)->stats);
        else fill_row(row, &((PgStatShared_Database *)shared)->stats);
        LWLockRelease(&shared->lock);
        rows = lappend(rows, row);
    }
    dshash_seq_term(&scan);
    return rows;
}

static Combination combination(int position) { return position == AT_STAT_RESET_TIME ? COMBINE_GREATEST : COMBINE_SUM; }

static List *without_dropped(List *rows) {
    List *kept = NIL;
    foreach_ptr(StatsRow, row, rows) {
        Pair stored = {.key = OidIsValid(row->user) ? catalog_key_of(row->database, ProcedureRelationId, row->user)
                                                    : catalog_key_of(InvalidOid, DatabaseRelationId, row->database)};
        bool is_initial = (OidIsValid(row->user) ? row->user : row->database) < FirstNormalObjectId;
        if (!is_initial) gateway_get(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, &stored, 1);
        if (is_initial || stored.value.length > ROW_DELETED.length) kept = lappend(kept, row);
    }
    return kept;
}

void database_counters_clear_snapshot(void) {
    if (snapshot.memory) MemoryContextDelete(snapshot.memory);
    memset(&snapshot, 0, sizeof snapshot);
}

/* As in PostgreSQL, a transaction sees the same counts throughout, unless stats_fetch_consistency is none. */
static void take_snapshot(void) {
    bool is_new_statement = snapshot.statement != GetCurrentStatementStartTimestamp();
    if (snapshot.is_taken && !(is_new_statement && pgstat_fetch_consistency == PGSTAT_FETCH_CONSISTENCY_NONE)) return;
    database_counters_clear_snapshot();
    snapshot.memory = AllocSetContextCreate(TopTransactionContext, "OuroDB databases", ALLOCSET_DEFAULT_SIZES);
    MemoryContext caller = MemoryContextSwitchTo(snapshot.memory);
    snapshot.is_summed = stats_shares_are_summed();
    if (snapshot.is_summed) snapshot.rows = stats_shares_sum(SHARE_DATABASES, false);
    MemoryContextSwitchTo(caller);
    snapshot.statement = GetCurrentStatementStartTimestamp();
    snapshot.is_taken = true;
}

static const StatsRow *row_of(Oid database, Oid function) {
    foreach_ptr(StatsRow, row, snapshot.rows) {
        if (row->database == database && row->user == function) return row;
    }
    return NULL;
}

static double value_of(Oid database, int position) {
    const StatsRow *row = row_of(database, InvalidOid);
    return row ? row->values[position] : 0;
}

static Datum as_count(FunctionCallInfo call, double value) { return Int64GetDatum(value); }

static Datum as_milliseconds(FunctionCallInfo call, double microseconds) { return Float8GetDatum(microseconds / 1000); }

static Datum as_time(FunctionCallInfo call, double value) {
    call->isnull = value == 0;
    return TimestampTzGetDatum(value);
}

#define DEFINE(function, name, field, give)                                                                            \
    static Datum get_##name(PG_FUNCTION_ARGS) {                                                                        \
        take_snapshot();                                                                                               \
        if (!snapshot.is_summed) return pg_stat_get_db_##name(fcinfo);                                                 \
        return give(fcinfo, value_of(PG_GETARG_OID(0), AT_##function));                                                \
    }
EACH_COUNTER(DEFINE)

static Datum of_function(FunctionCallInfo call, PGFunction original, int position,
                         Datum (*give)(FunctionCallInfo, double)) {
    take_snapshot();
    if (!snapshot.is_summed) return original(call);
    Oid function = DatumGetObjectId(call->args[0].value);
    const StatsRow *row = OidIsValid(function) ? row_of(MyDatabaseId, function) : NULL;
    call->isnull = !row;
    return row ? give(call, row->values[position]) : 0;
}

static Datum get_calls(PG_FUNCTION_ARGS) { return of_function(fcinfo, pg_stat_get_function_calls, AT_CALLS, as_count); }

static Datum get_total_time(PG_FUNCTION_ARGS) {
    return of_function(fcinfo, pg_stat_get_function_total_time, AT_TOTAL_TIME, as_milliseconds);
}

static Datum get_self_time(PG_FUNCTION_ARGS) {
    return of_function(fcinfo, pg_stat_get_function_self_time, AT_SELF_TIME, as_milliseconds);
}

static bool outlasts_reset(StatsRow *row, const void *argument) {
    Oid function = *(const Oid *)argument;
    return row->database != MyDatabaseId || (OidIsValid(function) && row->user != function);
}

List *database_counters_reset_stored(Oid function) {
    return stats_shares_edit(SHARE_DATABASES, outlasts_reset, &function);
}

void database_counters_init(void) {
    share_methods[SHARE_DATABASES] = (ShareMethods){collect, combination, without_dropped};
#define REPLACE(function, name, field, give) builtin_replace(F_PG_STAT_GET_DB_##function, get_##name);
    EACH_COUNTER(REPLACE)
    builtin_replace(F_PG_STAT_GET_FUNCTION_CALLS, get_calls);
    builtin_replace(F_PG_STAT_GET_FUNCTION_TOTAL_TIME, get_total_time);
    builtin_replace(F_PG_STAT_GET_FUNCTION_SELF_TIME, get_self_time);
}
