/* Hears of each lock before PostgreSQL asks for it.
 *
 * PostgreSQL has no such hook, and that of utility statements misses cascades. But LockAcquireExtended first enters a
 * new lock into the backend's own hash table, and a new entry's last step is to copy its key. This file replaces the
 * function that copies. It may wait and fail.
 *
 * Two weak locks never conflict, so these stay local. So do the locks of autovacuum and of logins, and those on what no
 * other server can see or change: the catalogs' own relations, and temporary and new objects.
 *
 * GRANT and REVOKE lock nothing but their catalog row, which other servers can't see. So here they also take a lock
 * that stands for the row, and is broadcast. They, and other DDL, then wait for queries that hold the row (row_marks.c).
 */

#include "lock_hook.h"

#include "../base/bounds.h"
#include "../base/errors.h"
#include "../base/internals.h"
#include "../base/local_locks.h"
#include "../base/servers.h"
#include "../catalog/counted_sequences.h"
#include "../catalog/temporary.h"
#include "../large_objects/migration.h"
#include "../large_objects/object_keys.h"
#include "../transaction/global_locks.h"
#include "../transaction/lock_broadcasts.h"
#include "../transaction/statement.h"
#include "lock_batches.h"
#include "row_marks.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_database.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_sequence.h"
#include "libpq/auth.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* PostgreSQL's table of locks has no room for a GRANT on all tables. */
enum { GRANTED_ROWS_MAX = 32 };

typedef struct {
    Oid catalog;
    Oid oid;
} Object;

static HTAB *new_objects; /* The objects that the transaction has made, or NULL. */
static int granted_rows;  /* How many rows its GRANTs have locked. */
static int changed_rows;
static object_access_hook_type next_access_hook;
static ClientAuthentication_hook_type next_login_hook;

static bool is_new(Oid catalog, Oid oid) {
    return new_objects && hash_search(new_objects, &(Object){catalog, oid}, HASH_FIND, NULL);
}

/* Whether other servers can use a relation too, so that a strong lock on it must be taken on all. System catalogs are
 * each server's own, and so are temporary relations and those that this transaction has created. One without a row in
 * pg_class is also new: PostgreSQL locks a relation before it inserts that row.
 */
static bool is_shared_relation(Oid oid) {
    if (oid < FirstNormalObjectId || is_new(RelationRelationId, oid)) return false;
    HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(oid));
    if (!row) return false;
    bool is_lasting = ((Form_pg_class)GETSTRUCT(row))->relpersistence != RELPERSISTENCE_TEMP;
    ReleaseSysCache(row);
    return is_lasting;
}

/* Whether other servers can use an object too, so that a strong lock on it must be taken on all. New and temporary
 * objects are private. Two kinds of tags name no real object, and stay local: those with the OID 0, and those in
 * pg_sequence, by which sequences.c serializes this server's use of a sequence's value.
 */
static bool is_shared_object(Oid catalog, Oid oid) {
    if (!OidIsValid(oid) || catalog == SequenceRelationId || is_new(catalog, oid)) return false;
    Oid schema, toast_schema;
    GetTempNamespaceState(&schema, &toast_schema);
    return !OidIsValid(schema) || !temporary_is_object(catalog, oid);
}

bool lock_hook_is_broadcast(const LOCKTAG *tag, LOCKMODE mode) {
    if (!IsNormalProcessingMode() || !IsTransactionState() || proc_exit_inprogress) return false;
    switch (tag->locktag_type) {
    case LOCKTAG_RELATION: return is_shared_relation(tag->locktag_field2);
    case LOCKTAG_OBJECT: return is_shared_object(tag->locktag_field2, tag->locktag_field3);
    default: return false;
    }
}

static void take(LOCKTAG tag, LOCKMODE mode) {
    bool is_relation = tag.locktag_type == LOCKTAG_RELATION;
    lock_batches_try(tag, mode, lock_hook_is_broadcast);
    if (!statement_is(T_LockStmt) || !((LockStmt *)current_statement->utility)->nowait || !is_relation)
        lock_broadcasts_take((LockRequest){tag, mode, REQUEST_LOCK, InvalidOid});
    else if (!lock_broadcasts_try(tag, mode))
        ereport(ERROR, errcode(ERRCODE_LOCK_NOT_AVAILABLE),
                errmsg("could not obtain lock on relation \"%s\"", get_rel_name(tag.locktag_field2)));
    /* If the relation is a sequence, this mode blocks nextval, and the statement (such as ALTER SEQUENCE) may copy the
     * sequence's local page. Other servers may have drawn numbers, so bring that page up to date first.
     */
    if (is_relation && mode >= ShareRowExclusiveLock) {
        AcceptInvalidationMessages();
        sequence_refresh(tag.locktag_field2);
    }
}

/* Returns the OID in the catalog row that a tuple lock's tag points to, or InvalidOid if the row is gone. `changer`
 * gets the open transaction that is updating or deleting the row, if any, and `is_own` whether this transaction wrote
 * the row. The caller has locked the catalog, whose rows must begin with an OID.
 */
static Oid object_at(const LOCKTAG *place, TransactionId *changer, bool *is_own) {
    Relation catalog = table_open(place->locktag_field2, NoLock);
    HeapTupleData row;
    ItemPointerSet(&row.t_self, place->locktag_field3, place->locktag_field4);
    Buffer buffer;
    Oid oid = InvalidOid;
    SnapshotData dirty;
    InitDirtySnapshot(dirty);
    *changer = InvalidTransactionId;
    if (heap_fetch(catalog, &dirty, &row, &buffer, true)) *changer = dirty.xmax;
    if (BufferIsValid(buffer)) {
        oid = *(Oid *)GETSTRUCT(&row);
        *is_own = TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row.t_data));
        ReleaseBuffer(buffer);
    }
    table_close(catalog, NoLock);
    return oid;
}

/* For a GRANT or REVOKE ON ALL ... IN SCHEMA, takes an exclusive lock that stands for all objects of that kind in the
 * schema. Two such statements may visit the objects in different orders and deadlock, so they take turns.
 */
static void lock_schemas(const GrantStmt *grant) {
    foreach_node(String, name, grant->targtype == ACL_TARGET_ALL_IN_SCHEMA ? grant->objects : NIL) {
        Oid schema = get_namespace_oid(name->sval, true);
        if (OidIsValid(schema))
            LockDatabaseObject(NamespaceRelationId, schema, PART_ALL_OF_KIND + grant->objtype, ExclusiveLock);
    }
}

/* Extends PostgreSQL's brief tuple lock on a catalog row to all servers. PostgreSQL takes that lock before a GRANT
 * changes the row, and before an in-place update, which must wait for an open GRANT. A GRANT here keeps an exclusive
 * lock on the row's object on all servers, and other callers only wait for that lock; afterwards they find the row's
 * newest version. Beyond GRANTED_ROWS_MAX rows a GRANT keeps no lock, and of two rival changes the first to commit
 * wins.
 */
static void lock_catalog_row(const LOCKTAG *place) {
    Oid catalog = place->locktag_field2;
    bool is_grant = statement_is(T_GrantStmt);
    if (!is_grant && catalog != RelationRelationId && catalog != DatabaseRelationId) return;
    bool keeps_lock = is_grant && granted_rows < GRANTED_ROWS_MAX;
    if (keeps_lock) lock_schemas((GrantStmt *)current_statement->utility);
    TransactionId changer;
    bool is_own = false, is_query = current_statement->memory && !current_statement->utility;
    Oid object = object_at(place, &changer, &is_own);
    if (!OidIsValid(object)) return;
    /* A user's UPDATE or MERGE of the catalog takes this tuple lock too. It must get its cluster-wide lock on the row
     * first. If it waited for another server while holding the tuple lock, it would block this server's applier
     * process, which needs that tuple lock to replay the other server's change.
     */
    if (is_query && !is_own) row_marks_take(catalog, object, ExclusiveLock, LockWaitBlock);
    /* If this transaction already holds the row exclusively, it skips the queue below, whose waiters wait for this very
     * transaction. In PostgreSQL they aren't in its way either, since they queue at the row's old version.
     */
    if ((is_query || is_own) && row_marks_has(catalog, object)) return;
    LOCKTAG tag;
    SET_LOCKTAG_OBJECT(tag, place->locktag_field1, catalog, object, PART_ROW);
    if (keeps_lock) {
        /* First wait for the local transaction that is changing the row. If this GRANT held the lock while it waited,
         * and that transaction changed the row again, the two would deadlock.
         */
        if (TransactionIdIsValid(changer)) XactLockTableWait(changer, NULL, NULL, XLTW_None);
        granted_rows += LockAcquire(&tag, ExclusiveLock, false, false) == LOCKACQUIRE_OK;
    } else {
        LockAcquire(&tag, RowShareLock, false, false);
        LockRelease(&tag, RowShareLock, false);
    }
    if (!is_own) row_marks_await(catalog, object);
}

/* Makes DDL that changes a table's row in pg_class and a GRANT on that table wait for each other, on whichever servers
 * they run. A GRANT holds two locks exclusively on all servers: on the row, and with ON ALL on the schema's tables. The
 * DDL takes the same two in weak modes, which stay local and cost no message.
 */
static void lock_changed_row(Oid relation) {
    char kind = is_follower || !is_shared_relation(relation) ? 0 : get_rel_relkind(relation);
    if (kind == 0 || kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX || kind == RELKIND_TOASTVALUE) return;
    if (row_marks_upgrade(RelationRelationId, relation)) return;
    int part = PART_ALL_OF_KIND + (kind == RELKIND_SEQUENCE ? OBJECT_SEQUENCE : OBJECT_TABLE);
    LOCKTAG tag;
    SET_LOCKTAG_OBJECT(tag, MyDatabaseId, NamespaceRelationId, get_rel_namespace(relation), part);
    LockAcquire(&tag, RowShareLock, false, false);
    SET_LOCKTAG_OBJECT(tag, MyDatabaseId, RelationRelationId, relation, PART_ROW);
    if (changed_rows < CHANGED_ROWS_MAX)
        changed_rows += LockAcquire(&tag, RowExclusiveLock, false, false) == LOCKACQUIRE_OK;
    row_marks_await(RelationRelationId, relation);
    AcceptInvalidationMessages();
}

/* Whether an object access event on a relation means that its row in pg_class changes. Of the events on a column only
 * its creation does, since that raises relnatts.
 */
static bool changes_class_row(ObjectAccessType access, int column) {
    if (column != 0) return access == OAT_POST_CREATE;
    return access == OAT_TRUNCATE || access == OAT_POST_ALTER || access == OAT_DROP;
}

static bool is_catalog_row(const LOCKTAG *tag, LOCKMODE mode) {
    return tag->locktag_type == LOCKTAG_TUPLE && tag->locktag_field2 < FirstNormalObjectId &&
           mode == InplaceUpdateTupleLock;
}

/* Replaces the function that copies a key into a new entry of the backend's table of locks, and so runs before
 * PostgreSQL acquires a lock. For a strong mode, it first takes the lock's counterpart in the cluster.
 */
static void *on_new_lock(void *entry, const void *key, Size size) {
    LOCALLOCKTAG wanted = *(const LOCALLOCKTAG *)key;
    if (wanted.mode < ShareUpdateExclusiveLock) return memcpy(entry, key, size);
    /* PostgreSQL initializes the new entry only after this function returns. But the code below may take other locks or
     * exit, and PostgreSQL may then walk all entries. So make this one a valid, empty entry now.
     */
    memcpy(memset(entry, 0, sizeof(LOCALLOCK)), key, size);
    PG_TRY();
    {
        if (is_catalog_row(&wanted.lock, wanted.mode)) lock_catalog_row(&wanted.lock);
        else if (wanted.lock.locktag_type == LOCKTAG_ADVISORY) global_locks_take(wanted, true);
        else if (lock_hook_is_broadcast(&wanted.lock, wanted.mode)) take(wanted.lock, wanted.mode);
    }
    PG_CATCH();
    {
        /* Remove the entry. This hook runs only for new entries, so after ROLLBACK TO SAVEPOINT a second request for
         * the same lock would otherwise find the entry, and take the lock on this server alone.
         */
        hash_search(local_locks_table(), &wanted, HASH_REMOVE, NULL);
        PG_RE_THROW();
    }
    PG_END_TRY();
    return entry;
}

/* Installs the hook in this process's table of locks. Each backend creates that table after the fork, so the postmaster
 * can't do this once for all.
 */
void lock_hook_install(void) { local_locks_functions()->keycopy = on_new_lock; }

static void on_login(Port *port, int status) {
    if (next_login_hook) next_login_hook(port, status);
    lock_hook_install();
}

static void on_object_access(ObjectAccessType access, Oid catalog, Oid oid, int column, void *argument) {
    if (next_access_hook) next_access_hook(access, catalog, oid, column, argument);
    if (catalog == RelationRelationId && changes_class_row(access, column)) lock_changed_row(oid);
    if (access != OAT_POST_CREATE || column != 0) return;
    /* A transaction may store millions of large objects, and PostgreSQL locks none of these. */
    if (catalog == LargeObjectRelationId) {
        objects_begin_write();
        return;
    }
    HASHCTL layout = {.keysize = sizeof(Object), .entrysize = sizeof(Object), .hcxt = TopTransactionContext};
    if (!new_objects) new_objects = hash_create("new objects", 16, &layout, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    hash_search(new_objects, &(Object){catalog, oid}, HASH_ENTER, NULL);
}

static void on_transaction(XactEvent event, void *argument) {
    if (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT) return;
    new_objects = NULL;
    granted_rows = changed_rows = 0;
}

void lock_hook_init(void) {
    row_marks_init(lock_hook_is_broadcast);
    next_login_hook = ClientAuthentication_hook;
    ClientAuthentication_hook = on_login;
    next_access_hook = object_access_hook;
    object_access_hook = on_object_access;
    RegisterXactCallback(on_transaction, NULL);
}
