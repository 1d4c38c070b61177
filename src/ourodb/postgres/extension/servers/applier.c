/* Replays other servers' DDL: it writes (*adopts*) each entry of the catalog's log into the local catalog, in order,
 * and each in one transaction. An entry's *origin* is the backend that committed that DDL.
 *
 * A process can't change its database. So the applier connects at its first entry, and ends at one of another database,
 * or once it is idle, when it would only stand in the way of DROP DATABASE. The launcher then starts the next.
 *
 * It locks no table, since the origin's lock proxy has done so. The launcher ends each backend that blocks it.
 */

#include "applier.h"

#include <unistd.h>

#include "../base/moments.h"
#include "../base/servers.h"
#include "../base/workers.h"
#include "../catalog/adoption.h"
#include "../catalog/catalog_changes.h"
#include "../catalog/locales.h"
#include "../catalog/settings_file.h"
#include "../catalog/temporary.h"
#include "../format/catalog_keys.h"
#include "../large_objects/in_catalog.h"
#include "../transaction/catalog_log.h"
#include "../transaction/catalog_version.h"
#include "../transaction/rewrites.h"
#include "../transaction/row_counts.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_database.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_index.h"
#include "catalog/pg_publication.h"
#include "catalog/pg_tablespace.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/copydir.h"
#include "storage/md.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/sinval.h"
#include "tcop/tcopprot.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/pgstat_internal.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

/* An idle applier keeps fetching invalidations for the cache, since the oracle has only the latest. */
enum { CONNECTED_MS = 200, IDLE_TIMESTAMP_MS = 1000 };

typedef struct {
    Moment time;
    List *shared; /* These three are lists of pairs. */
    List *own;
    List *notes;
} Entry;

static Oid oid_in(Bytes bytes) {
    Oid oid;
    bytes_require(bytes, sizeof oid, "OID");
    memcpy(&oid, bytes.data, sizeof oid);
    return oid;
}

/* Returns the first OID in the stored key of a catalog row. In most catalogs that is the object's own OID. */
static Oid object_of(const Pair *pair) {
    return pg_ntoh32(oid_in(bytes_from(pair->key, SPACE_BYTES + 1 + sizeof(Oid))));
}

static bool is_deletion(const Pair *pair) { return !pair->value.data || bytes_equal(pair->value, ROW_DELETED); }

static bool has_rows_of(List *pairs, Oid catalog) {
    foreach_ptr(Pair, pair, pairs) {
        if (catalog_of_key(pair->key) == catalog) return true;
    }
    return false;
}

static bool has_definitions(List *pairs) {
    foreach_ptr(Pair, pair, pairs) {
        if (catalog_has_definitions(catalog_of_key(pair->key))) return true;
    }
    return false;
}

/* Repeats the copying of files that another server's CREATE DATABASE has done. This server's own copy of the template
 * will do: it has the same catalog as that server's had, and no session is connected to it.
 */
static void copy_folder(Oid template, Oid database) {
    char *target = GetDatabasePath(database, DEFAULTTABLESPACE_OID);
    if (access(target, F_OK) == 0) rmtree(target, true);
    FlushDatabaseBuffers(template);
    copydir(GetDatabasePath(template, DEFAULTTABLESPACE_OID), target, false);
}

static void remove_folder(Oid database) {
    DropDatabaseBuffers(database);
    ForgetDatabaseSyncRequests(database);
    EmitProcSignalBarrier(PROCSIGNAL_BARRIER_SMGRRELEASE);
    rmtree(GetDatabasePath(database, DEFAULTTABLESPACE_OID), true);
}

/* Removes the local files of the relations and databases that an entry drops. A dropped relation file shows in the
 * entry as the deletion of its descriptor, the stored key that describes its format.
 */
static void remove_files(const Entry *entry) {
    SMgrRelation *files = palloc_array(SMgrRelation, list_length(entry->own));
    int count = 0;
    foreach_ptr(Pair, pair, entry->own) {
        RelFileNumber number = catalog_number_of_key(pair->key, KEY_DESCRIPTOR);
        if (RelFileNumberIsValid(number) && !pair->value.data)
            files[count++] =
                smgropen((RelFileLocator){MyDatabaseTableSpace, MyDatabaseId, number}, INVALID_PROC_NUMBER);
    }
    smgrdounlinkall(files, count, false);
    smgrdestroyall();
    foreach_ptr(Pair, pair, entry->shared) {
        if (catalog_of_key(pair->key) == DatabaseRelationId && is_deletion(pair)) remove_folder(object_of(pair));
    }
}

static bool is_being_changed(HeapTupleHeader row) {
    if (row->t_infomask & HEAP_XMAX_INVALID || HEAP_XMAX_IS_LOCKED_ONLY(row->t_infomask)) return false;
    return TransactionIdIsInProgress(HeapTupleHeaderGetUpdateXid(row));
}

static void set_in_place(Form_pg_class relation, const Pair *estimates, RelationFlags flags) {
    if (estimates) memcpy((char *)relation + ESTIMATES_OFFSET, estimates->value.data, ESTIMATES_BYTES);
    relation->relhasindex |= flags.has_index;
    relation->relhasrules |= flags.has_rules;
    relation->relhastriggers |= flags.has_triggers;
}

/* Invalidates a relation's cached description, and updates its estimates and relhas* flags in pg_class in place. That
 * update would wait for a local transaction that is changing the row, and the launcher would cancel that transaction.
 * So if there is one, the row is updated only for a new flag, and not for estimates alone.
 */
static void refresh_relation(Relation classes, Oid oid, const Pair *estimates, RelationFlags flags) {
    List *rows = catalog_rows_at(classes, catalog_key_of(MyDatabaseId, RelationRelationId, oid));
    if (!rows) return;
    HeapTuple row = linitial(rows);
    CacheInvalidateRelcacheByTuple(row);
    HeapTuple wanted = heap_copytuple(row);
    set_in_place((Form_pg_class)GETSTRUCT(wanted), is_being_changed(row->t_data) ? NULL : estimates, flags);
    if (memcmp(GETSTRUCT(wanted), GETSTRUCT(row), CLASS_TUPLE_SIZE) == 0) return;
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_class_oid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(oid));
    void *state;
    systable_inplace_update_begin(classes, ClassOidIndexId, true, NULL, 1, &key, &row, &state);
    if (!row) return;
    set_in_place((Form_pg_class)GETSTRUCT(row), estimates, flags);
    systable_inplace_update_finish(state, row);
}

/* Refreshes each relation whose relcache entry the DDL has invalidated on its own server. The log entry has a note with
 * the flags of each such relation, and perhaps new estimates of its size.
 */
static void refresh_relations(const Entry *entry) {
    Relation classes = table_open(RelationRelationId, RowExclusiveLock);
    int at = 0;
    foreach_ptr(Pair, note, entry->notes) {
        Bytes object = catalog_log_object(note, NOTE_FLAGS);
        if (!object.data) continue;
        Bytes key = catalog_key(MyDatabaseId, KEY_ESTIMATES, oid_in(object));
        while (at < list_length(entry->own) && bytes_compare(((Pair *)list_nth(entry->own, at))->key, key) < 0) at++;
        Pair *estimates = at < list_length(entry->own) ? list_nth(entry->own, at) : NULL;
        if (estimates && (!bytes_equal(estimates->key, key) || estimates->value.length != ESTIMATES_BYTES))
            estimates = NULL;
        bytes_require(note->value, sizeof(RelationFlags), "note of a relation");
        refresh_relation(classes, oid_in(object), estimates, *(const RelationFlags *)note->value.data);
    }
    table_close(classes, NoLock);
}

/* Whether a temporary object on this server depends on an object, or on one column of it. With `has_values`, the object
 * is a type, and the search goes on through the types and tables that contain values of that type.
 */
static bool has_temporary_dependents(Oid catalog, Oid object, int column, bool has_values) {
    check_stack_depth();
    ScanKeyData keys[3];
    ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(catalog));
    ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object));
    ScanKeyInit(&keys[2], Anum_pg_depend_refobjsubid, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(column));
    Relation dependencies = table_open(DependRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(dependencies, DependReferenceIndexId, true, NULL, column ? 3 : 2, keys);
    bool is_found = false;
    for (HeapTuple row; !is_found && (row = systable_getnext(scan));) {
        Form_pg_depend dependency = (Form_pg_depend)GETSTRUCT(row);
        is_found = temporary_is_object(dependency->classid, dependency->objid);
        if (is_found || !has_values) continue;
        Oid container = dependency->classid == TypeRelationId ? dependency->objid : InvalidOid;
        if (dependency->classid == RelationRelationId) container = get_rel_type_id(dependency->objid);
        is_found = OidIsValid(container) && container != object &&
                   has_temporary_dependents(TypeRelationId, container, 0, true);
    }
    systable_endscan(scan);
    table_close(dependencies, AccessShareLock);
    return is_found;
}

static bool breaks_temporary_objects(const Pair *pair) {
    Oid catalog = catalog_of_key(pair->key);
    if (!OidIsValid(catalog)) return false;
    if (is_deletion(pair)) return has_temporary_dependents(catalog, object_of(pair), 0, false);
    if (catalog != AttributeRelationId) return false;
    Form_pg_attribute column = (Form_pg_attribute)GETSTRUCT(catalog_row_decode(pair->value));
    HeapTuple row = SearchSysCacheCopyAttNum(column->attrelid, column->attnum);
    Form_pg_attribute former = row ? (Form_pg_attribute)GETSTRUCT(row) : column;
    bool is_same = former->atttypid == column->atttypid && former->atttypmod == column->atttypmod;
    if (is_same) return false;
    if (has_temporary_dependents(RelationRelationId, column->attrelid, column->attnum, false)) return true;
    Oid row_type = column->attisdropped ? InvalidOid : get_rel_type_id(column->attrelid);
    return OidIsValid(row_type) && has_temporary_dependents(TypeRelationId, row_type, 0, true);
}

/* If the entry drops or retypes something on which a local temporary object depends, this terminates all sessions of
 * the database that have a temporary schema. The server that ran the DDL couldn't see that object, and so could neither
 * refuse the DDL nor drop the object with it.
 */
static void end_temporary_objects(const Entry *entry) {
    List *owners = NIL;
    for (int i = 0; i < MaxBackends; i++) {
        PGPROC *each = GetPGProcByNumber(i);
        pid_t pid = each->pid;
        if (pid != 0 && each->databaseId == MyDatabaseId && OidIsValid(each->tempNamespaceId))
            owners = lappend_int(owners, pid);
    }
    foreach_ptr(Pair, pair, owners ? entry->own : NIL) {
        if (!breaks_temporary_objects(pair)) continue;
        ereport(LOG, errmsg("sessions end, because DDL on another server has broken a temporary object"));
        foreach_int(pid, owners) kill(pid, SIGTERM);
        return;
    }
}

static void drop_statistics(const Entry *entry) {
    foreach_ptr(Pair, pair, entry->own) {
        if (catalog_of_key(pair->key) == RelationRelationId && is_deletion(pair))
            pgstat_drop_transactional(PGSTAT_KIND_RELATION, MyDatabaseId, object_of(pair));
    }
    foreach_ptr(Pair, pair, entry->shared) {
        if (catalog_of_key(pair->key) == DatabaseRelationId && is_deletion(pair)) pgstat_drop_database(object_of(pair));
    }
}

/* Returns the spaces of the existing indexes that an entry makes valid, before it is adopted.
 *
 * CREATE INDEX CONCURRENTLY makes an index's space first, and adds the entries of concurrent writes later. Then it waits
 * for all earlier snapshots, but not for those of a standby cluster, which would miss these rows. So there the index
 * counts as built only now, and the planner doesn't offer it to an earlier snapshot.
 */
static List *validated_spaces(const Entry *entry) {
    List *spaces = NIL;
    foreach_ptr(Pair, pair, entry->own) {
        if (catalog_of_key(pair->key) != IndexRelationId || is_deletion(pair)) continue;
        Form_pg_index index = (Form_pg_index)GETSTRUCT(catalog_row_decode(pair->value));
        HeapTuple former = index->indisvalid ? SearchSysCacheCopy1(INDEXRELID, index->indexrelid) : NULL;
        if (!former || ((Form_pg_index)GETSTRUCT(former))->indisvalid) continue;
        HeapTuple row = SearchSysCacheCopy1(RELOID, index->indexrelid);
        RelFileNumber number = row ? ((Form_pg_class)GETSTRUCT(row))->relfilenode : InvalidRelFileNumber;
        if (RelFileNumberIsValid(number)) spaces = lappend(spaces, (char *)space_of(MyDatabaseId, number).data);
    }
    return spaces;
}

/* Sends the cache invalidation messages that the DDL had on its own server. As a callback of the applier's commit, it
 * runs when the new catalog rows are visible, but before the locks are released, so no backend that waits for this
 * transaction goes on with stale caches.
 */
static void invalidate_caches(XactEvent event, void *entry) {
    foreach_ptr(Pair, note, event == XACT_EVENT_COMMIT ? ((const Entry *)entry)->notes : NIL) {
        if (!catalog_log_object(note, NOTE_CACHES).data || note->value.length == 0) continue;
        SharedInvalidationMessage *aligned = memcpy(palloc(note->value.length), note->value.data, note->value.length);
        SendSharedInvalidMessages(aligned, note->value.length / sizeof *aligned);
    }
}

static void adopt_entry(const Entry *entry, uint64 number) {
    MemoryContext caller = CurrentMemoryContext;
    StartTransactionCommand();
    PushActiveSnapshot(GetTransactionSnapshot());
    if (has_rows_of(entry->shared, DatabaseRelationId) || has_rows_of(entry->own, CollationRelationId)) locales_adopt();
    foreach_ptr(Pair, note, entry->notes) {
        Bytes database = catalog_log_object(note, NOTE_TEMPLATE);
        if (database.data) copy_folder(oid_in(note->value), oid_in(database));
        settings_adopt(note);
        row_counts_adopt_note(note);
    }
    foreach_ptr(Pair, pair, entry->own) catalog_objects_adopt(pair);
    end_temporary_objects(entry);
    List *validated = is_standby ? validated_spaces(entry) : NIL;
    adopt_pairs(InvalidOid, entry->shared);
    adopt_pairs(MyDatabaseId, entry->own);
    CommandCounterIncrement();
    adopt_login_triggers(entry->own);
    refresh_relations(entry);
    if (has_rows_of(entry->own, PublicationRelationId)) CacheInvalidateRelcacheAll();
    drop_statistics(entry);
    PopActiveSnapshot();
    /* An applier (this process, which replays other servers' DDL) that ended between its commit and
     * servers_note_adopted would leave an applied entry that counts as unapplied, and the next applier would repeat it.
     * So no interrupt may come in between.
     */
    HOLD_INTERRUPTS();
    servers_note_commit(entry->time);
    bool had_barrier = false;
    foreach_ptr(Pair, note, entry->notes) {
        Bytes space = catalog_log_object(note, NOTE_SPACE);
        if (space.data) rewrites_note(space, note->value.data[0], bytes_from(note->value, 1), entry->time);
        had_barrier |= catalog_log_object(note, NOTE_BARRIER).data != NULL;
    }
    foreach_ptr(char, prefix, validated) {
        Bytes space = {prefix, SPACE_BYTES};
        rewrites_note(space, PAST_UNKNOWN, space, entry->time);
    }
    if (has_definitions(entry->shared) || has_definitions(entry->own))
        catalog_version_note_commit(entry->time, had_barrier);
    RegisterXactCallback(invalidate_caches, (void *)entry);
    CommitTransactionCommand();
    UnregisterXactCallback(invalidate_caches, (void *)entry);
    MemoryContextSwitchTo(caller);
    servers_note_adopted(number);
    remove_files(entry);
    RESUME_INTERRUPTS();
}

static Entry entry_in(const Reply *reply) {
    Entry entry = {.time = reply->moment};
    uint64 shared = bytes_word(catalog_space(InvalidOid), 0);
    foreach_ptr(Pair, pair, catalog_log_decode(reply->cells + 1, reply->count - 1)) {
        uint64 space = bytes_word(pair->key, 0);
        List **pairs = space == shared ? &entry.shared : space >> 32 ? &entry.own : &entry.notes;
        *pairs = lappend(*pairs, pair);
    }
    if (!entry.notes) elog(ERROR, "an entry of the catalog's log names no database");
    return entry;
}

/* Waits for the next entry of the catalog's log, which carries DDL between servers. False: this process, the applier,
 * is connected to a database and has been idle, so it should exit, or it would block DROP DATABASE. An unconnected one
 * waits on, and takes a timestamp now and then, which brings the row cache's invalidations.
 */
static bool await_entry(Reply *reply) {
    gateway_call((Request){.verb = VERB_ADOPT, .entry = servers_adopted()}, NULL, 0);
    long timeout_ms = OidIsValid(MyDatabaseId) ? CONNECTED_MS : IDLE_TIMESTAMP_MS;
    for (TimestampTz since = GetCurrentTimestamp(); !gateway_take_reply(timeout_ms, reply);) {
        if (!TimestampDifferenceExceeds(since, GetCurrentTimestamp(), timeout_ms)) continue;
        if (OidIsValid(MyDatabaseId)) return false;
        moment_refresh();
        MemoryContextReset(CurrentMemoryContext);
        since = GetCurrentTimestamp();
    }
    return true;
}

void ourodb_applier(Datum argument) {
    is_follower = true;
    pqsignal(SIGTERM, die);
    BackgroundWorkerUnblockSignals();
    PGPROC *lock_proxy = BackendPidGetProc(DatumGetInt32(argument));
    PGPROC *leader = lock_proxy ? lock_proxy->lockGroupLeader : NULL;
    if (leader) BecomeLockGroupMember(leader, leader->pid);
    MemoryContext memory = AllocSetContextCreate(TopMemoryContext, "OuroDB entry", ALLOCSET_DEFAULT_SIZES);
    MemoryContextSwitchTo(memory);
    for (Reply reply; await_entry(&reply); MemoryContextReset(memory)) {
        Entry entry = entry_in(&reply);
        uint64 number = bytes_word(reply.cells[0], 0);
        /* The launcher counts the applier's restarts as failures only while it knows of an unapplied entry. On an idle
         * server no backend would learn of this entry, so the applier records its number.
         */
        servers_note_head(number);
        Oid database = oid_in(((Pair *)linitial(entry.notes))->value);
        if (OidIsValid(MyDatabaseId) && database != MyDatabaseId) return;
        /* The gateway skips the entries that this server's own backends wrote. Such a backend may not have committed
         * its earlier entry to the local catalog yet, so wait for it, to keep the log's order.
         */
        servers_await_entry(number - 1);
        if (!OidIsValid(MyDatabaseId)) worker_connect(database);
        MemoryContextSwitchTo(memory);
        adopt_entry(&entry, number);
    }
}
