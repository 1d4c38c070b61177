/* Saves this server's counters, and tells its planner and its autovacuum what the other servers have changed.
 *
 * Each turn saves the tables that have changed much. All others follow within a minute, and when any server stops. The
 * worker connects to no database. See docs/internals/statistics.md.
 */

#include "counters_worker.h"

#include "../base/gateway.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../base/status.h"
#include "../base/workers.h"
#include "../format/catalog_keys.h"
#include "stats_shares.h"
#include "stored_counters.h"

#include "access/transam.h"
#include "catalog/pg_database.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/procarray.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

enum { RESTART_S = 1 };

/* No number of changes raises this to autovacuum's threshold. */
static const int64 NEVER_DUE = PG_INT64_MIN / 2;

typedef enum { SAVE_URGENT, SAVE_ALL, SAVE_AND_CLEAN } Extent;

static struct {
    Latch *volatile latch; /* NULL while no worker runs. */
    pg_atomic_uint32 save_count;
    pg_atomic_uint32 requested; /* How many saves stopping servers have asked for, and how many of them have ended. */
    pg_atomic_uint32 served;
} *shared;

/* The version of the stored counters that shared memory has, or -1 before the first read. */
static int64 known_version = -1;

uint32 counters_worker_save_count(void) { return pg_atomic_read_membarrier_u32(&shared->save_count); }

bool counters_worker_is_running(void) { return shared->latch != NULL; }

static void note_stored(SharedCounts *counts, RowCounts stored) {
    counts->stored = stored;
    if (stored.counted_at <= counts->unsaved.counted_at) return;
    RowCounts recount = {.counted_at = stored.counted_at, .counted_rows = stored.counted_rows};
    row_counts_add(&recount, counts->unsaved);
    counts->unsaved = recount;
}

static void read_row_counts(void) {
    int64 version = stored_counters_version(&(Moment){MOMENT_NEWEST});
    if (version == known_version) return;
    foreach_ptr(Counted, stored, stored_counters_read((Scope){0}, MOMENT_NEWEST)) {
        SharedCounts *counts = shared_counts_lock(stored->database, stored->relation, true);
        note_stored(counts, stored->rows);
        shared_counts_unlock(counts);
    }
    known_version = version;
}

static bool is_worth_saving(Scope one, Extent extent) {
    Counted part = local_counters_unsaved(one, false);
    if (extent != SAVE_URGENT) return !counted_is_saved(&part);
    SharedCounts *counts = shared_counts_lock(one.database, one.relation, false);
    if (!counts) return false;
    RowCounts stored = counts->stored;
    shared_counts_unlock(counts);
    return part.rows.counted_at > stored.counted_at ||
           part.rows.changed > URGENT_CHANGES_MIN + row_counts_live(stored) / URGENT_CHANGE_PARTS;
}

/* Tells for each relation whether it exists in the cluster's stored catalog. Temporary and dropped relations don't, nor
 * do those of a dropped database.
 */
static bool *find_in_catalog(const Scope *batch, int count) {
    Pair *rows = palloc_array(Pair, 2 * count), *databases = rows + count;
    for (int i = 0; i < count; i++) {
        rows[i].key = catalog_key_of(batch[i].database, RelationRelationId, batch[i].relation);
        databases[i].key = catalog_key_of(InvalidOid, DatabaseRelationId, batch[i].database);
    }
    gateway_get(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, rows, 2 * count);
    bool *exists = palloc_array(bool, count);
    for (int i = 0; i < count; i++) {
        bool has_database = batch[i].database < FirstNormalObjectId || databases[i].value.length > ROW_DELETED.length;
        exists[i] = has_database && rows[i].value.length > ROW_DELETED.length;
    }
    return exists;
}

/* One relation in a commit. */
typedef struct {
    Scope scope;
    bool exists;
    RowCounts part;
    RowCounts total;
} Saving;

static Bytes begin_save(Saving *saving, Pair stored) {
    Counted total = stored_counters_decode(stored);
    SharedCounts *counts = shared_counts_lock(total.database, total.relation, true);
    note_stored(counts, total.rows);
    shared_counts_unlock(counts);
    Counted part = local_counters_unsaved(saving->scope, true);
    counted_add(&total, &part);
    if (!total.rows.analyzer && part.rows.changed > 0) total.rows.analyzer = gateway_seat();
    saving->part = part.rows;
    saving->total = total.rows;
    return stored_counters_encode(&total);
}

static void finish_save(const Saving *saving) {
    SharedCounts *counts = shared_counts_lock(saving->scope.database, saving->scope.relation, false);
    if (!counts) return;
    counts->is_dropped = !saving->exists;
    counts->saved = counts->saving;
    counts->stored = saving->total;
    if (counts->unsaved.counted_at == saving->part.counted_at) {
        counts->unsaved.added -= saving->part.added;
        counts->unsaved.changed -= saving->part.changed;
    }
    shared_counts_unlock(counts);
}

static bool is_of_dropped_relation(PgStatShared_HashEntry *entry, Datum argument) {
    return entry->key.kind == KIND_OF_COUNTS &&
           ((SharedCounts *)dsa_get_address(pgStatLocal.dsa, entry->body))->is_dropped;
}

static void commit_savings(Saving *savings, int count) {
    Pair *pairs = palloc_array(Pair, count);
    for (int i = 0; i < count; i++) pairs[i].key = stored_counters_key(savings[i].scope);
    int64 version = stored_counters_lock();
    gateway_get(CONNECTION_SIDE, &(Moment){MOMENT_NEWEST}, pairs, count);
    for (int i = 0; i < count; i++) pairs[i].value = savings[i].exists ? begin_save(&savings[i], pairs[i]) : NO_BYTES;
    pg_atomic_fetch_add_u32(&shared->save_count, 1);
    stored_counters_commit(version, pairs, count);
    for (int i = 0; i < count; i++) finish_save(&savings[i]);
    pg_atomic_fetch_add_u32(&shared->save_count, 1);
    if (version == known_version) known_version++;
    pgstat_drop_matching_entries(is_of_dropped_relation, 0);
}

/* Saves a batch of relations' counters, and deletes the stored counters of dropped ones. A relation that the stored
 * catalog lacks may be dropped, or just not committed yet. Only a committed relation gets an entry of KIND_OF_COUNTS,
 * so it counts as dropped only if it had such an entry before the catalog was read.
 */
static void save_batch(const Scope *batch, int count) {
    bool *was_committed = palloc_array(bool, count);
    for (int i = 0; i < count; i++)
        was_committed[i] = pgstat_have_entry(KIND_OF_COUNTS, batch[i].database, batch[i].relation);
    bool *exists = find_in_catalog(batch, count);
    Saving *savings = palloc_array(Saving, count);
    int due = 0;
    for (int i = 0; i < count; i++) {
        if (exists[i] ? is_worth_saving(batch[i], SAVE_ALL) : was_committed[i])
            savings[due++] = (Saving){.scope = batch[i], .exists = exists[i]};
    }
    if (due > 0) commit_savings(savings, due);
}

/* Saves the counters that are worth it, in batches. With SAVE_AND_CLEAN it also includes one whole batch of the
 * relations, a different one each time, so that the counters of dropped relations are found and deleted in time.
 */
static void save_counters(Extent extent) {
    static uint32 cleanings;
    List *all = local_counters_list((Scope){0});
    int cleaned = extent == SAVE_AND_CLEAN ? (int)(cleanings++ % (1 + list_length(all) / BATCH_KEYS_MAX)) : -1;
    Scope batch[BATCH_KEYS_MAX];
    int count = 0;
    foreach_ptr(Scope, one, all) {
        if (foreach_current_index(one) / BATCH_KEYS_MAX == cleaned || is_worth_saving(*one, extent))
            batch[count++] = *one;
        if (count < BATCH_KEYS_MAX) continue;
        save_batch(batch, count);
        count = 0;
    }
    if (count > 0) save_batch(batch, count);
}

/* Makes one server's autovacuum analyze a table, and keeps the others from it. Autovacuum goes by PostgreSQL's local
 * mod_since_analyze. So the responsible server sets that to the changes of all servers, and the others to a value that
 * is never due. A server that inherits the duty first creates the statistics entries of the table and its database,
 * without which autovacuum would skip them.
 */
static void steer_autovacuum(Scope one, const ClusterState *cluster) {
    RowCounts counts = row_counts_known(one.database, one.relation);
    if (!counts.analyzer) return;
    bool is_own = (uint64)counts.analyzer == gateway_seat();
    /* `analyzer` is the seat (registration number) of the responsible server. After a restore it may be above this
     * cluster's latest seat, and then counts as ended too. The lowest seat inherits the duty.
     */
    bool has_ended =
        !cluster_has_seat(cluster, counts.analyzer) || (uint64)counts.analyzer > word_in(cluster->seats, 0);
    bool inherits = !is_own && has_ended && cluster_seat_is_lowest(cluster, gateway_seat());
    if (inherits) pgstat_get_entry_ref(PGSTAT_KIND_DATABASE, one.database, InvalidOid, true, NULL);
    PgStat_EntryRef *entry = pgstat_get_entry_ref(PGSTAT_KIND_RELATION, one.database, one.relation, inherits, NULL);
    if (!entry) return;
    pgstat_lock_entry(entry, false);
    ((PgStatShared_Relation *)entry->shared_stats)->stats.mod_since_analyze =
        is_own || inherits ? counts.changed : NEVER_DUE;
    pgstat_unlock_entry(entry);
    /* An ANALYZE or TRUNCATE has recounted the table since `counts` was read, so the number just written is stale. This
     * call sets mod_since_analyze back to 0.
     */
    if (row_counts_known(one.database, one.relation).counted_at != counts.counted_at)
        row_counts_adopt(one.database, one.relation, (RowCounts){0});
}

static void take_turn(Extent extent) {
    if (!ShutdownRequestPending) read_row_counts();
    /* A standby cluster gets the counters and the results of ANALYZE from its primary. */
    if (is_standby) return;
    save_counters(extent);
    ClusterState cluster = gateway_cluster();
    foreach_ptr(Scope, one, local_counters_list((Scope){0})) steer_autovacuum(*one, &cluster);
    stats_shares_save(extent == SAVE_ALL);
}

/* Takes one turn of the worker, and logs an error instead of exiting. No count is lost or doubled by that: a refused
 * commit has written nothing, so the next turn saves the same counts again.
 */
static bool try_turn(Extent extent) {
    MemoryContext memory = CurrentMemoryContext;
    volatile bool has_succeeded = true;
    PG_TRY();
    {
        take_turn(extent);
    }
    PG_CATCH();
    {
        LWLockReleaseAll();
        MemoryContextSwitchTo(memory);
        ErrorData *error = CopyErrorData();
        FlushErrorState();
        ereport(LOG, errmsg("the tables' counters will be saved later: %s", error->message));
        gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
        pg_atomic_fetch_add_u32(&shared->save_count, counters_worker_save_count() % 2);
        has_succeeded = false;
    }
    PG_END_TRY();
    MemoryContextReset(memory);
    return has_succeeded;
}

/* Serves a stopping server, which asks this one to save all its counters, and then polls. Only the first request, whose
 * byte is true, wakes the worker. The reply has a byte while that save is unfinished, and is empty after it.
 */
static void serve_save(StringInfo request, StringInfo reply) {
    Latch *latch = shared->latch;
    if (!latch) return;
    if (pq_getmsgbyte(request)) {
        pg_atomic_fetch_add_u32(&shared->requested, 1);
        SetLatch(latch);
    }
    if (pg_atomic_read_u32(&shared->served) < pg_atomic_read_u32(&shared->requested)) pq_sendbyte(reply, true);
}

/* Saves all counters at shutdown, after a short wait for the sessions, which report their last counts as they exit.
 * Then it has the other servers save theirs, and waits: without this node they may lack the majority for a commit. That
 * wait needs no timeout, since the node ends a server that takes too long to stop.
 */
static void save_before_stop(void) {
    for (int ms = 0; ms < LAST_COUNTERS_MS && CountDBConnections(InvalidOid) > 0; ms += COUNTERS_POLL_MS)
        pg_usleep(COUNTERS_POLL_MS * 1000);
    if (!try_turn(SAVE_ALL)) try_turn(SAVE_ALL);
    pg_atomic_write_u32(&shared->served, PG_UINT32_MAX);
    for (bool is_first = true;; is_first = false) {
        if (status_ask(ALL_SERVERS, STATUS_SAVE_COUNTERS, &is_first, sizeof is_first).replies.len == 0) break;
        pg_usleep(COUNTERS_POLL_MS * 1000);
    }
}

static void on_exit_of_worker(int code, Datum argument) { shared->latch = NULL; }

void ourodb_counters_worker(Datum argument) {
    is_follower = true;
    pqsignal(SIGTERM, SignalHandlerForShutdownRequest);
    BackgroundWorkerUnblockSignals();
    before_shmem_exit(on_exit_of_worker, 0);
    shared->latch = MyLatch;
    MemoryContextSwitchTo(AllocSetContextCreate(TopMemoryContext, "OuroDB counters", ALLOCSET_DEFAULT_SIZES));
    for (int unsaved_ms = 0; !ShutdownRequestPending; unsaved_ms += COUNTERS_TURN_MS) {
        uint32 requested = pg_atomic_read_u32(&shared->requested);
        Extent extent = requested != pg_atomic_read_u32(&shared->served) ? SAVE_ALL
                        : unsaved_ms >= COUNTERS_SAVE_MS                 ? SAVE_AND_CLEAN
                                                                         : SAVE_URGENT;
        if (try_turn(extent) && extent == SAVE_AND_CLEAN) unsaved_ms = 0;
        pg_atomic_write_u32(&shared->served, requested);
        ResetLatch(MyLatch);
        if (!ShutdownRequestPending && requested == pg_atomic_read_u32(&shared->requested))
            WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, COUNTERS_TURN_MS, PG_WAIT_EXTENSION);
    }
    save_before_stop();
    /* Exit with 1, so that the postmaster starts a new worker if the server isn't stopping. After 0 it wouldn't. */
    proc_exit(1);
}

void counters_worker_init(void) {
    shared = shared_memory(sizeof *shared);
    status_handlers[STATUS_SAVE_COUNTERS] = serve_save;
    if (!IsPostmasterEnvironment || !gateway_is_configured()) return;
    BackgroundWorker worker = worker_named("OuroDB counters worker", "ourodb_counters_worker");
    worker.bgw_restart_time = RESTART_S;
    RegisterBackgroundWorker(&worker);
}
