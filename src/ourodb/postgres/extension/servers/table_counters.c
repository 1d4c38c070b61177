/* Replaces the built-in functions that read and reset the counters of relations.
 *
 * A transaction's first read sums the stored counters of the whole database, and what each server has yet to save. Each
 * server has its own system catalogs and temporary tables, so their counters stay local.
 */

#include "table_counters.h"

#include "../base/builtins.h"
#include "../base/gateway.h"
#include "../base/process_ids.h"
#include "../base/status.h"
#include "../format/rows.h"
#include "counters_worker.h"
#include "database_counters.h"
#include "io_counters.h"
#include "stored_counters.h"

#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define EACH_COUNTER(X)                                                                                                \
    EACH_STORED_COUNTER(X)                                                                                             \
    X(F_PG_STAT_GET_LIVE_TUPLES, live_tuples, sum, as_count)                                                           \
    X(F_PG_STAT_GET_DEAD_TUPLES, dead_tuples, sum, as_count)                                                           \
    X(F_PG_STAT_GET_MOD_SINCE_ANALYZE, mod_since_analyze, sum, as_count)                                               \
    X(F_PG_STAT_GET_INS_SINCE_VACUUM, ins_since_vacuum, sum, as_count)

typedef struct {
    Scope scope;
    RowCounts recount;
} Reset;

static struct {
    HTAB *totals; /* A table of Counted. It ends with the transaction. */
    TimestampTz statement;
} snapshot;

/* Replies to a reader of statistics with a Counted for each relation whose counts this server has yet to save in the
 * store. If a save overlapped this, some counts may be in both places. An all-zero Counted then tells the reader to
 * retry.
 */
static void report_unsaved(StringInfo request, StringInfo reply) {
    Scope scope;
    pq_copymsgbytes(request, &scope, sizeof scope);
    uint32 save_count = counters_worker_save_count();
    foreach_ptr(Scope, one, local_counters_list(scope)) {
        Counted part = local_counters_unsaved(*one, false);
        if (!counted_is_saved(&part) || part.counters.dead_tuples || part.counters.ins_since_vacuum)
            pq_sendbytes(reply, &part, sizeof part);
    }
    if (save_count % 2 || save_count != counters_worker_save_count())
        pq_sendbytes(reply, &(Counted){0}, sizeof(Counted));
}

static void add_part(HTAB *totals, const Counted *part) {
    bool is_known;
    Counted *total = hash_search(totals, part, HASH_ENTER, &is_known);
    if (is_known) counted_add(total, part);
    else *total = *part;
}

static bool has_saving_server(StringInfoData replies) {
    for (Counted part; replies.cursor < replies.len;) {
        pq_copymsgbytes(&replies, &part, sizeof part);
        if (!OidIsValid(part.relation)) return true;
    }
    return false;
}

/* Returns all servers' unsaved counts, and in `moment` a snapshot timestamp at which the store has exactly the rest. A
 * server that saves in between would have its counts added twice. So like the reader of a seqlock, this retries if the
 * stored version has changed or a save was under way. After COUNTERS_READ_MS it accepts an inexact result.
 */
static StringInfoData fetch_unsaved(Scope scope, Moment *moment) {
    MemoryContext caller = CurrentMemoryContext;
    for (TimestampTz since = GetCurrentTimestamp();; pg_usleep(COUNTERS_POLL_MS * 1000)) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        uint64 version = stored_counters_version(&(Moment){MOMENT_NEWEST});
        StringInfoData replies = status_ask(ALL_SERVERS, STATUS_COUNTERS, &scope, sizeof scope).replies;
        gateway_expire_timestamp();
        *moment = MOMENT_NEW;
        bool is_exact = version == stored_counters_version(moment) && !has_saving_server(replies);
        bool is_last = is_exact || TimestampDifferenceExceeds(since, GetCurrentTimestamp(), COUNTERS_READ_MS);
        if (is_last) replies.data = memcpy(MemoryContextAlloc(caller, replies.len), replies.data, replies.len);
        scratch_end();
        if (is_last) return replies;
    }
}

static HTAB *fetch_totals(Scope scope) {
    HASHCTL layout = {.keysize = sizeof(Scope), .entrysize = sizeof(Counted), .hcxt = TopTransactionContext};
    HTAB *totals = hash_create("OuroDB counters", 16, &layout, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    Moment moment;
    StringInfoData unsaved = fetch_unsaved(scope, &moment);
    foreach_ptr(Counted, stored, stored_counters_read(scope, moment)) add_part(totals, stored);
    for (Counted part; unsaved.cursor < unsaved.len; add_part(totals, &part))
        pq_copymsgbytes(&unsaved, &part, sizeof part);
    return totals;
}

static Counted total_of(HTAB *totals, Oid relation) {
    const Counted *total = hash_search(totals, &(Scope){MyDatabaseId, relation}, HASH_FIND, NULL);
    return total ? *total : (Counted){0};
}

RowCounts table_counters_rows(Oid table) {
    HTAB *totals = fetch_totals((Scope){MyDatabaseId, table});
    RowCounts rows = total_of(totals, table).rows;
    hash_destroy(totals);
    return rows;
}

static PgStat_StatTabEntry counters_of(Oid relation) {
    if (local_views || !relation_has_shared_counts(relation)) {
        const PgStat_StatTabEntry *own = pgstat_fetch_stat_tabentry(relation);
        return own ? *own : (PgStat_StatTabEntry){0};
    }
    bool is_new_statement = snapshot.statement != GetCurrentStatementStartTimestamp();
    if (is_new_statement && pgstat_fetch_consistency == PGSTAT_FETCH_CONSISTENCY_NONE) table_counters_clear_snapshot();
    if (!snapshot.totals) snapshot.totals = fetch_totals((Scope){MyDatabaseId, InvalidOid});
    snapshot.statement = GetCurrentStatementStartTimestamp();
    Counted total = total_of(snapshot.totals, relation);
    total.counters.live_tuples = row_counts_live(total.rows);
    total.counters.mod_since_analyze = total.rows.changed;
    return total.counters;
}

static Datum as_count(FunctionCallInfo call, int64 value) { return Int64GetDatum(Max(value, 0)); }

static Datum as_duration(FunctionCallInfo call, int64 value) { return Float8GetDatum(value); }

static Datum as_time(FunctionCallInfo call, int64 value) {
    call->isnull = value == 0;
    return TimestampTzGetDatum(value);
}

#define DEFINE(function, field, combine, give)                                                                         \
    static Datum get_##field(PG_FUNCTION_ARGS) { return give(fcinfo, counters_of(PG_GETARG_OID(0)).field); }
EACH_COUNTER(DEFINE)

static bool is_in_scope(PgStatShared_HashEntry *entry, Datum argument) {
    const Scope *scope = (Scope *)DatumGetPointer(argument);
    if (entry->key.dboid != scope->database) return false;
    PgStat_Kind kind = entry->key.kind;
    bool is_of_object = kind == PGSTAT_KIND_RELATION || kind == KIND_OF_COUNTS || kind == PGSTAT_KIND_FUNCTION;
    return !OidIsValid(scope->relation) || (is_of_object && entry->key.objid == scope->relation);
}

static void serve_reset(StringInfo request, StringInfo reply) {
    Reset reset;
    pq_copymsgbytes(request, &reset, sizeof reset);
    pgstat_reset_matching_entries(is_in_scope, PointerGetDatum(&reset.scope), GetCurrentTimestamp());
    foreach_ptr(Scope, one, local_counters_list(reset.scope)) {
        if (pgstat_have_entry(KIND_OF_COUNTS, one->database, one->relation))
            row_counts_adopt(one->database, one->relation, reset.recount);
    }
}

/* Resets the counters of a relation or function, or for InvalidOid of the database, in the store and in every server's memory. It
 * holds the lock that each save needs until both are done, or a server could save old counts on top of the reset.
 */
static void reset_everywhere(Oid relation, bool is_function) {
    Reset reset = {{MyDatabaseId, relation}, {.counted_at = gateway_last_heard(), .counted_rows = ROWS_UNKNOWN}};
    uint64 version = stored_counters_lock();
    List *stored = stored_counters_read(reset.scope, MOMENT_NEWEST);
    Bytes empty = stored_counters_encode(&(Counted){.rows = reset.recount});
    List *of_shares = OidIsValid(relation) && !is_function ? NIL : database_counters_reset_stored(relation);
    int count = list_length(stored) + list_length(of_shares);
    Pair *pairs = palloc_array(Pair, count);
    foreach_ptr(Counted, one, stored) {
        pairs[foreach_current_index(one)] = (Pair){stored_counters_key((Scope){one->database, one->relation}), empty};
    }
    foreach_ptr(Pair, write, of_shares) pairs[list_length(stored) + foreach_current_index(write)] = *write;
    status_ask(ALL_SERVERS, STATUS_RESET_COUNTERS, &reset, sizeof reset);
    stored_counters_commit(version, pairs, count);
}

static Datum reset_database(PG_FUNCTION_ARGS) {
    reset_everywhere(InvalidOid, false);
    PG_RETURN_VOID();
}

static Datum reset_relation(PG_FUNCTION_ARGS) {
    Datum result = pg_stat_reset_single_table_counters(fcinfo);
    if (relation_has_shared_counts(PG_GETARG_OID(0))) reset_everywhere(PG_GETARG_OID(0), false);
    return result;
}

static Datum reset_function(PG_FUNCTION_ARGS) {
    if (get_func_name(PG_GETARG_OID(0))) reset_everywhere(PG_GETARG_OID(0), true);
    PG_RETURN_VOID();
}

void table_counters_clear_snapshot(void) {
    hash_destroy(snapshot.totals);
    snapshot.totals = NULL;
    database_counters_clear_snapshot();
    io_counters_clear_snapshot();
}

static void on_transaction(XactEvent event, void *argument) { table_counters_clear_snapshot(); }

void table_counters_init(void) {
    status_handlers[STATUS_COUNTERS] = report_unsaved;
    status_handlers[STATUS_RESET_COUNTERS] = serve_reset;
    RegisterXactCallback(on_transaction, NULL);
    builtin_replace(F_PG_STAT_RESET, reset_database);
    builtin_replace(F_PG_STAT_RESET_SINGLE_TABLE_COUNTERS, reset_relation);
    builtin_replace(F_PG_STAT_RESET_SINGLE_FUNCTION_COUNTERS, reset_function);
#define REPLACE(function, field, combine, give) builtin_replace(function, get_##field);
    EACH_COUNTER(REPLACE)
}
