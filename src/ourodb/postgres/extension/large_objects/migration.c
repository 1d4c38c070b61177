/* Moves a database's large objects from its catalog, where 0.5.0 keeps them, into the store.
 *
 * The objects of a database are in the store once it has the *marker*, a key of its catalog. One commit writes the
 * objects and the marker, and deletes the signature of in_catalog.c. So a snapshot finds all objects in one place or all
 * in the other, and readers wait for nothing. A database without a signature has no objects, and its first writer only
 * sets the marker. Otherwise a background worker does the work, which a login or a writer starts.
 *
 * Nothing writes objects to the catalog, so a writer waits for the marker.
 *
 * The old rows may be more than one commit takes. Later commits delete them, and any server's worker can go on with that.
 */

#include "migration.h"

#include "../base/errors.h"
#include "../base/servers.h"
#include "../base/shared_memory.h"
#include "../base/workers.h"
#include "../format/catalog_keys.h"
#include "../format/rows.h"
#include "../transaction/lock_broadcasts.h"
#include "../transaction/transaction.h"
#include "in_catalog.h"
#include "object_rows.h"
#include "object_tuples.h"

#include "access/genam.h"
#include "access/parallel.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "miscadmin.h"
#include "storage/latch.h"
#include "storage/lmgr.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

enum { MARKER_NUMBER = 1 };

/* A worker may wait for a lock of the very writer that waits for the worker. So it gives up soon, and a server starts the
 * database's next worker only after a pause.
 */
#define WORKER_LOCK_TIMEOUT "2s"
enum { WORKER_PAUSE_MS = 10 * 1000, START_TIMES = 251, WORKER_POLL_MS = 50 };

/* When this server has last started a worker. Several databases may share an element. */
static TimestampTz *start_times;

static bool is_worker;
static void (*share_locks)(void);

/* A marker never goes away. So a backend remembers that there is one, and the earliest moment at which it has seen it. */
static bool has_marker;
static Moment marked_moment = MOMENT_NEWEST;

static Bytes marker_key(void) { return catalog_key(MyDatabaseId, KEY_LARGE_OBJECTS, MARKER_NUMBER); }

bool migration_is_marker(Bytes key) { return catalog_number_of_key(key, KEY_LARGE_OBJECTS) == MARKER_NUMBER; }

/* Reads the marker as of a moment, and returns whether the catalog has had any objects by then. */
static bool has_signature_at(Moment *moment) {
    Pair pairs[] = {{.key = catalog_objects_signature_key()}, {.key = marker_key()}};
    moment_resolve(moment);
    gateway_get(CONNECTION_MAIN, moment, pairs, lengthof(pairs));
    has_marker |= pairs[1].value.data != NULL;
    if (pairs[1].value.data) marked_moment = Min(marked_moment, *moment);
    return pairs[0].value.data != NULL;
}

/* The same for the present, as the last holder of a lock has left it. The local catalog then has all earlier commits. */
static bool has_signature_now(void) {
    gateway_expire_timestamp();
    return has_signature_at(&(Moment){MOMENT_NEW});
}

/* A moment with neither key has no objects. The store shows that as well as the catalog, and has the own writes. */
bool objects_are_stored_for(Snapshot snapshot) {
    /* PostgreSQL reads by its snapshot before any plan has begun, if the client has made a fast-path call. */
    transaction_begin_moment();
    ReadView view = view_of(snapshot);
    view_begin(view);
    if (marked_moment != MOMENT_NEWEST && moment_time(*view.moment) >= marked_moment) return true;
    return !has_signature_at(view.moment) && has_marker;
}

static void start_worker(void) {
    if (is_standby) return;
    TimestampTz *last = &start_times[MyDatabaseId % START_TIMES], now = GetCurrentTimestamp();
    if (i64abs(now - *last) < WORKER_PAUSE_MS * INT64CONST(1000)) return;
    BackgroundWorker worker = worker_named("OuroDB migration of large objects", "ourodb_migrate_objects");
    worker.bgw_main_arg = ObjectIdGetDatum(MyDatabaseId);
    if (RegisterDynamicBackgroundWorker(&worker, NULL)) *last = now;
}

static void await_worker(void) {
    start_worker();
    WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, WORKER_POLL_MS, PG_WAIT_EXTENSION);
    ResetLatch(MyLatch);
    CHECK_FOR_INTERRUPTS();
}

/* The marker commits at once, so that other writers needn't wait for the end of this one's transaction. */
static void mark_empty(void) {
    Pair marker = {.key = marker_key()};
    gateway_lock(CONNECTION_SIDE, &marker, 1, LockTupleExclusive, 0);
    if (marker.value.data) gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
    else gateway_commit(CONNECTION_SIDE, NULL, 0, &(Pair){marker.key, {"\x01", 1}}, 1);
    has_marker = true;
}

bool objects_may_exist(void) {
    bool has_signature = !has_marker && has_signature_now();
    return has_signature || has_marker;
}

void objects_begin_write(void) {
    /* An extension's worker has had no login, and would take the locks of roles on one server. */
    if (AmBackgroundWorkerProcess() && !IsParallelWorker()) share_locks();
    transaction_begin_moment();
    /* The worker can't run in a standby cluster, where C code may still try to write. */
    if (is_standby) PreventCommandIfReadOnly("a change of a large object");
    while (!has_marker && has_signature_now()) await_worker();
    if (!has_marker) mark_empty();
    /* Such a transaction would go on reading the catalog, and miss its own writes. */
    if (IsolationUsesXactSnapshot() && !objects_are_stored_for(GetTransactionSnapshot()))
        ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
                errmsg("could not serialize access, because the database's large objects have just been migrated"),
                errhint("Run the transaction again. This happens only once after the upgrade from OuroDB 0.5.0."));
}

void migration_check_commit(List *catalogs) {
    if (!is_worker && catalog_objects_are_among(catalogs))
        refuse("C code that writes the heap of pg_largeobject or pg_largeobject_metadata directly",
               "Use the SQL functions, such as lo_put(), or inv_write() or CatalogTupleInsert().");
}

typedef struct {
    Relation catalog;
    SysScanDesc scan;
} OldRows;

/* Begins a scan of what the local catalog has of this database's objects. object_scans.c leaves SnapshotSelf alone. */
static OldRows old_rows_begin(Oid catalog) {
    OldRows rows = {.catalog = table_open(catalog, RowExclusiveLock)};
    ScanKeyData keys[2];
    ScanKeyInit(&keys[0], Anum_pg_shdepend_dbid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(MyDatabaseId));
    ScanKeyInit(&keys[1], Anum_pg_shdepend_classid, BTEqualStrategyNumber, F_OIDEQ,
                ObjectIdGetDatum(LargeObjectRelationId));
    bool is_shared = catalog == SharedDependRelationId;
    rows.scan = systable_beginscan(rows.catalog, SharedDependDependerIndexId, is_shared, SnapshotSelf,
                                   is_shared ? lengthof(keys) : 0, keys);
    return rows;
}

static void old_rows_end(OldRows rows) {
    systable_endscan(rows.scan);
    table_close(rows.catalog, RowExclusiveLock);
}

static bool has_old_rows(Oid catalog) {
    OldRows rows = old_rows_begin(catalog);
    bool has_row = systable_getnext(rows.scan) != NULL;
    old_rows_end(rows);
    return has_row;
}

void migration_await_cleanup(void) {
    while (has_old_rows(SharedDependRelationId)) await_worker();
}

static void copy_row(Relation catalog, HeapTuple row) {
    Datum values[Natts_pg_largeobject];
    bool nulls[Natts_pg_largeobject];
    heap_deform_tuple(row, RelationGetDescr(catalog), values, nulls);
    Pair pair = object_tuple_pair(RelationGetRelid(catalog), values, nulls);
    Oid oid = object_key_first(pair.key);
    if (RelationGetRelid(catalog) == LargeObjectMetadataRelationId)
        object_replace_roles((LargeObject){.oid = oid}, object_decode(oid, pair.value));
    object_put(pair.key, pair.value);
}

static void copy_rows(Oid catalog) {
    OldRows rows = old_rows_begin(catalog);
    for (HeapTuple row; (row = systable_getnext(rows.scan));) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        copy_row(rows.catalog, row);
        scratch_end();
    }
    old_rows_end(rows);
}

static void migrate(void) {
    copy_rows(LargeObjectMetadataRelationId);
    copy_rows(LargeObjectRelationId);
    transaction_put(catalog_objects_signature_key(), NO_BYTES);
    transaction_put(marker_key(), (Bytes){"\x01", 1});
}

/* Deletes a batch of old rows, and returns their count. Those of pg_largeobject_metadata go last, since a login looks
 * for them.
 */
static int delete_old_rows(void) {
    int count = 0;
    for (size_t i = 0; i < lengthof(LARGE_OBJECT_SPACES); i++) {
        OldRows rows = old_rows_begin(LARGE_OBJECT_SPACES[i]);
        for (HeapTuple row; count < DELETED_OBJECT_ROWS_MAX && (row = systable_getnext(rows.scan)); count++)
            CatalogTupleDelete(rows.catalog, &row->t_self);
        old_rows_end(rows);
    }
    return count;
}

/* Does the next step in a transaction of its own. False: nothing was left to do. */
static bool take_step(void) {
    StartTransactionCommand();
    /* The workers of all servers take turns. */
    LockDatabaseObject(LargeObjectMetadataRelationId, LargeObjectMetadataRelationId, 0, ExclusiveLock);
    has_signature_now();
    bool has_worked = !has_marker || delete_old_rows() > 0;
    if (!has_marker) migrate();
    CommitTransactionCommand();
    return has_worked;
}

void ourodb_migrate_objects(Datum argument) {
    is_worker = true;
    pqsignal(SIGTERM, die);
    BackgroundWorkerUnblockSignals();
    worker_connect(DatumGetObjectId(argument));
    SetConfigOption("lock_timeout", WORKER_LOCK_TIMEOUT, PGC_SUSET, PGC_S_OVERRIDE);
    share_locks();
    while (take_step()) continue;
    ereport(LOG, errmsg("the large objects of the database %u are migrated", MyDatabaseId));
}

/* A backend's first commit is that of its login. Unless the catalog has objects, this sends no request, and it
 * never waits.
 */
static void on_transaction(XactEvent event, void *argument) {
    static bool has_looked;
    if (has_looked || event != XACT_EVENT_PRE_COMMIT || !AmRegularBackendProcess() || !OidIsValid(MyDatabaseId)) return;
    has_looked = true;
    if (!ConditionalLockRelationOid(LargeObjectMetadataRelationId, RowExclusiveLock)) return;
    if (has_old_rows(LargeObjectMetadataRelationId)) start_worker();
}

void migration_init(void (*install_lock_hook)(void)) {
    share_locks = install_lock_hook;
    start_times = shared_memory(START_TIMES * sizeof *start_times);
    RegisterXactCallback(on_transaction, NULL);
}
