/* Rebuilds the vector indexes that have outgrown their centres, and drops the copies of interrupted rebuilds.
 *
 * It runs REINDEX and DROP INDEX CONCURRENTLY as a session would, so safety rests on these statements and their locks.
 * Any server's trainer may find work, and tells all servers. They look again until it is done, so it outlasts each of
 * them. Only the lowest seat does it: all strong locks queue there first, so its launcher sees the blocked backends.
 */

#include "trainer.h"

#include "../base/gateway.h"
#include "../base/relations.h"
#include "../base/status.h"
#include "../base/training_queue.h"
#include "../base/workers.h"
#include "../transaction/descriptors.h"
#include "../transaction/lock_broadcasts.h"
#include "lock_hook.h"
#include "training_checks.h"
#include "training_copies.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "commands/dbcommands.h"
#include "common/pg_prng.h"
#include "miscadmin.h"
#include "port/pg_bitutils.h"
#include "storage/lmgr.h"
#include "tcop/utility.h"
#include "utils/backend_status.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* So long a rebuild waits for an old transaction, before other indexes get their turn. */
#define WAIT_MAX "10min"

typedef enum { TASK_NONE, TASK_LOOK_AGAIN, TASK_DROP, TASK_REBUILD } Task;

static void begin_transaction(void) {
    SetCurrentStatementStartTimestamp();
    StartTransactionCommand();
    PushActiveSnapshot(GetTransactionSnapshot());
}

static void commit_transaction(void) {
    if (ActiveSnapshotSet()) PopActiveSnapshot();
    CommitTransactionCommand();
}

/* Lists the permanent indexes whose access method comes from an extension, as those of vectors do. The order is random,
 * so that an index whose rebuild always fails doesn't keep the trainer from ever reaching the others.
 */
static List *list_indexes(void) {
    List *indexes = NIL;
    begin_transaction();
    Relation catalog = table_open(RelationRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
    MemoryContextSwitchTo(TopMemoryContext);
    for (HeapTuple row; (row = systable_getnext(scan));) {
        Form_pg_class form = (Form_pg_class)GETSTRUCT(row);
        if (form->relkind == RELKIND_INDEX && form->relam >= FirstNormalObjectId &&
            form->relpersistence != RELPERSISTENCE_TEMP)
            indexes = list_insert_nth_oid(indexes, pg_prng_uint64_range(&pg_global_prng_state, 0, list_length(indexes)),
                                          form->oid);
    }
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
    commit_transaction();
    return indexes;
}

static bool may_rebuild(Relation index) {
    Relation table = table_open(index->rd_index->indrelid, NoLock);
    bool is_enabled = !table->rd_options || ((StdRdOptions *)table->rd_options)->autovacuum.enabled;
    table_close(table, NoLock);
    return is_enabled && index->rd_index->indisvalid && index_is_stored(index) &&
           descriptor_of(index).format == FORMAT_LISTS;
}

/* Returns `kind` if the index needs that work (dropping as a leftover copy, or rebuilding), and else TASK_NONE. It
 * never waits for a lock: if the table or index is locked, it returns TASK_LOOK_AGAIN.
 */
static Task task_for(Oid oid, Task kind) {
    Oid table = IndexGetRelation(oid, true);
    if (!OidIsValid(table)) return TASK_NONE;
    if (!ConditionalLockRelationOid(table, AccessShareLock) || !ConditionalLockRelationOid(oid, AccessShareLock))
        return TASK_LOOK_AGAIN;
    Relation index = try_index_open(oid, NoLock);
    if (!index) return TASK_NONE;
    bool is_copy = is_training_copy(index);
    bool is_due = kind == TASK_DROP ? is_copy : !is_copy && may_rebuild(index) && training_is_due(index);
    index_close(index, NoLock);
    return is_due ? kind : TASK_NONE;
}

static bool try_lock(Oid relation) {
    LOCKTAG tag;
    SET_LOCKTAG_RELATION(tag, MyDatabaseId, relation);
    return lock_broadcasts_try(tag, ShareUpdateExclusiveLock) &&
           ConditionalLockRelationOid(relation, ShareUpdateExclusiveLock);
}

static char *statement_for(Task task, Oid index) {
    char *name = quote_qualified_identifier(get_namespace_name(get_rel_namespace(index)), get_rel_name(index));
    return psprintf("%s INDEX CONCURRENTLY %s", task == TASK_DROP ? "DROP" : "REINDEX", name);
}

/* Warns when an index has had several attempts, and whenever these have doubled. A success replaces or drops the
 * index's storage, so all earlier attempts on the same storage have failed.
 */
static void count_attempt(Task task, Oid oid) {
    Relation index = index_open(oid, NoLock);
    uint32 failures = training_queue_count_attempt(index->rd_locator);
    index_close(index, NoLock);
    if (failures % TRAINING_FAILURES_MAX != 0 || pg_popcount32(failures / TRAINING_FAILURES_MAX) != 1) return;
    ereport(WARNING,
            errmsg("the trainer of vector indexes has failed %u times in database \"%s\" to run %s", failures,
                   get_database_name(MyDatabaseId), statement_for(task, oid)),
            errdetail("It yields to DDL and ANALYZE, and waits for older transactions. Until it succeeds, searches by "
                      "vector may be slow or miss near rows."),
            errhint("Run the statement yourself, or leave the table without DDL and ANALYZE for longer."));
}

/* Runs REINDEX or DROP INDEX CONCURRENTLY. These commit several transactions, and keep their state in PortalContext
 * meanwhile. A background worker has no portal, so this creates that context.
 */
static void run_statement(Task task, Oid index) {
    PortalContext = AllocSetContextCreate(TopMemoryContext, "OuroDB training", ALLOCSET_DEFAULT_SIZES);
    MemoryContextSwitchTo(PortalContext);
    debug_query_string = statement_for(task, index);
    pgstat_report_activity(STATE_RUNNING, debug_query_string);
    ereport(LOG, errmsg("the trainer of vector indexes runs %s", debug_query_string), errhidestmt(true));
    PlannedStmt planned = {.type = T_PlannedStmt, .commandType = CMD_UTILITY};
    planned.utilityStmt = linitial_node(RawStmt, pg_parse_query(debug_query_string))->stmt;
    ProcessUtility(&planned, debug_query_string, false, PROCESS_UTILITY_TOPLEVEL, NULL, NULL, None_Receiver, NULL);
    debug_query_string = NULL;
}

/* Drops or rebuilds an index, unless its locks aren't free. The AccessShareLocks of task_for are still held, so only a
 * statement with CONCURRENTLY can have changed the index since that check. Once the stronger locks keep those out too,
 * a short second check suffices.
 */
static void carry_out(Task task, Oid index) {
    count_attempt(task, index);
    if (!try_lock(IndexGetRelation(index, false)) || !try_lock(index)) return;
    if (task == TASK_DROP) {
        if (task_for(index, task) == task) run_statement(task, index);
    } else if (get_index_isvalid(index)) {
        training_copies_follow(index);
        run_statement(task, index);
        training_copies_follow(InvalidOid);
    }
}

/* Tells the other servers that the database has an index to train. Returns whether this server is to train it. */
static bool share_training(void) {
    status_ask(ALL_SERVERS, STATUS_TRAINING, &MyDatabaseId, sizeof MyDatabaseId);
    ClusterState cluster = gateway_cluster();
    return cluster_seat_is_lowest(&cluster, gateway_seat());
}

/* Does one kind of work on an index if it is due. The database is queued again whenever work is found, so that a later
 * trainer checks the result. Returns false if the work is due but falls to another server; this trainer then stops.
 */
static bool visit(Oid index, Task kind) {
    begin_transaction();
    Task task = task_for(index, kind);
    if (task != TASK_NONE) training_queue_add(MyDatabaseId);
    bool is_own = task == kind && share_training();
    if (is_own) carry_out(task, index);
    commit_transaction();
    return task != kind || is_own;
}

void ourodb_trainer(Datum argument) {
    is_trainer = true;
    pqsignal(SIGTERM, die);
    BackgroundWorkerUnblockSignals();
    worker_connect(DatumGetObjectId(argument));
    SetConfigOption("lock_timeout", WAIT_MAX, PGC_SUSET, PGC_S_OVERRIDE);
    SetConfigOption("event_triggers", "off", PGC_SUSET, PGC_S_OVERRIDE);
    SetConfigOption("search_path", "", PGC_SUSET, PGC_S_OVERRIDE);
    SetConfigOption("role", "none", PGC_SUSET, PGC_S_OVERRIDE);
    lock_hook_install();
    List *indexes = list_indexes();
    for (Task kind = TASK_DROP; kind <= TASK_REBUILD; kind++) {
        foreach_oid(index, indexes) {
            if (!visit(index, kind)) return;
        }
    }
}
