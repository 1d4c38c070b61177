/* Adds each commit's changes to the row counts in shared memory, and tells the other servers of recounts.
 *
 * PostgreSQL's own n_live_tup can't serve: sessions report it up to a minute late, and it never falls below 0, which
 * one server's share must when it deletes another's rows.
 */

#include "row_counts.h"

#include "catalog_log.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/syscache.h"

typedef struct {
    Oid table;
    RowCounts counts;
} TableChange;

/* The open transaction's recounts, and from its commit on its changes. Both are lists of TableChange. */
static List *recounts;
static List *changes;

SharedCounts *shared_counts_lock(Oid database, Oid relation, bool creates) {
    PgStat_EntryRef *entry = pgstat_get_entry_ref(KIND_OF_COUNTS, database, relation, creates, NULL);
    if (!creates && !entry) return NULL;
    pgstat_lock_entry(entry, false);
    return (SharedCounts *)entry->shared_stats;
}

void shared_counts_unlock(SharedCounts *counts) { LWLockRelease(&counts->header.lock); }

/* Adds `part` to a table's row counts. Both count changes since a recount (CREATE TABLE, TRUNCATE or ANALYZE), whose
 * time is `counted_at`. A part from a later recount replaces the total, and one from an earlier recount is ignored.
 * With the time 0, the part's server has heard of no recount, so it started after the last one, and its changes are
 * added.
 */
void row_counts_add(RowCounts *total, RowCounts part) {
    if (part.counted_at > total->counted_at) {
        *total = part;
    } else if (part.counted_at == total->counted_at || part.counted_at == 0) {
        total->added += part.added;
        total->changed += part.changed;
    }
}

RowCounts row_counts_known(Oid database, Oid table) {
    PgStat_EntryRef *entry = pgstat_get_entry_ref(KIND_OF_COUNTS, database, table, false, NULL);
    if (!entry) return (RowCounts){0};
    pgstat_lock_entry_shared(entry, false);
    const SharedCounts *counts = (SharedCounts *)entry->shared_stats;
    RowCounts total = counts->stored;
    row_counts_add(&total, counts->unsaved);
    pgstat_unlock_entry(entry);
    return total;
}

/* Sums the counts of a subtransaction and its parents, back to the last TRUNCATE. */
static RowCounts sum_levels(const PgStat_TableXactStatus *level) {
    RowCounts own = {0};
    for (; level && !own.counted_at; level = level->upper) {
        own.added += level->tuples_inserted - level->tuples_deleted;
        own.changed += level->tuples_inserted + level->tuples_updated + level->tuples_deleted;
        if (level->truncdropped) own.counted_at = PG_INT64_MAX;
    }
    return own;
}

RowCounts row_counts_of_transaction(Relation table) {
    PgStat_EntryRef *entry = pgstat_fetch_pending_entry(PGSTAT_KIND_RELATION, MyDatabaseId, RelationGetRelid(table));
    return sum_levels(entry ? ((PgStat_TableStatus *)entry->pending)->trans : NULL);
}

/* Estimates a table's rows as the greater of reltuples and our live count. So, as in PostgreSQL, deletes don't lower
 * the estimate below reltuples before a VACUUM or ANALYZE. If no full count is known, the live count is only the
 * growth, and the truth is about the sum of the two. The greater is at least half of that, which is close enough.
 */
double row_counts_estimate(Relation table) {
    RowCounts counts = row_counts_known(MyDatabaseId, RelationGetRelid(table));
    row_counts_add(&counts, row_counts_of_transaction(table));
    return Max(table->rd_rel->reltuples, (double)row_counts_live(counts));
}

static void add_change(List **list, Oid table, RowCounts counts) {
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    TableChange *change = palloc_object(TableChange);
    *change = (TableChange){table, counts};
    *list = lappend(*list, change);
    MemoryContextSwitchTo(caller);
}

/* Notes a full count of a table's rows, which takes effect at the commit. `rows` includes this transaction's own
 * inserts and deletes, which the commit will add again, so subtract them here. If the transaction has truncated the
 * table, note nothing: the commit then starts its count from 0 anyway.
 */
void row_counts_note_recount(Relation table, int64 rows) {
    RowCounts own = row_counts_of_transaction(table);
    if (own.counted_at) return;
    add_change(&recounts, RelationGetRelid(table), (RowCounts){.counted_rows = Max(rows - own.added, 0)});
}

void row_counts_note_vacuum(Relation table, int64 rows) {
    Oid oid = RelationGetRelid(table);
    if (!relation_has_shared_counts(oid)) return;
    row_counts_note_recount(table, rows);
    add_change(&changes, oid, (RowCounts){.changed = row_counts_known(MyDatabaseId, oid).changed});
}

void row_counts_adopt(Oid database, Oid table, RowCounts recount) {
    SharedCounts *counts = shared_counts_lock(database, table, true);
    if (recount.counted_at > counts->unsaved.counted_at) counts->unsaved = recount;
    shared_counts_unlock(counts);
    PgStat_EntryRef *entry = pgstat_get_entry_ref(PGSTAT_KIND_RELATION, database, table, false, NULL);
    if (!entry) return;
    pgstat_lock_entry(entry, false);
    PgStat_StatTabEntry *own = &((PgStatShared_Relation *)entry->shared_stats)->stats;
    own->dead_tuples = own->mod_since_analyze = 0;
    pgstat_unlock_entry(entry);
}

void row_counts_adopt_note(const Pair *note) {
    Bytes object = catalog_log_object(note, NOTE_RECOUNT);
    if (!object.data) return;
    TableChange recount;
    bytes_require(object, sizeof recount.table, "OID");
    bytes_require(note->value, sizeof recount.counts, "recount");
    memcpy(&recount.table, object.data, sizeof recount.table);
    memcpy(&recount.counts, note->value.data, sizeof recount.counts);
    row_counts_adopt(MyDatabaseId, recount.table, recount.counts);
}

bool relation_has_shared_counts(Oid relation) {
    HeapTuple row = relation >= FirstNormalObjectId ? SearchSysCache1(RELOID, ObjectIdGetDatum(relation)) : NULL;
    if (!row) return false;
    bool is_lasting = ((Form_pg_class)GETSTRUCT(row))->relpersistence != RELPERSISTENCE_TEMP;
    ReleaseSysCache(row);
    return is_lasting;
}

static void list_changes(void) {
    for (const PgStat_TableXactStatus *level = pgstat_get_xact_stack_level(1)->first; level; level = level->next) {
        if (!relation_has_shared_counts(level->parent->id)) continue;
        if (level->truncdropped) add_change(&recounts, level->parent->id, (RowCounts){0});
        add_change(&changes, level->parent->id, sum_levels(level));
    }
}

/* Gives each of this transaction's full row counts (recounts) a time, and adds it to the catalog's log for the other
 * servers. The count with the latest time wins, so each gets a time above the table's previous one. That is safe, since
 * the table's lock keeps other transactions from recounting it meanwhile. The times also rise within this transaction,
 * so that its last recount wins.
 */
static void announce_recounts(void) {
    int64 time = gateway_last_heard();
    foreach_ptr(TableChange, recount, recounts) {
        if (!relation_has_shared_counts(recount->table)) continue;
        int64 former = row_counts_known(MyDatabaseId, recount->table).counted_at;
        recount->counts.counted_at = time = Max(time, former) + 1;
        catalog_log_note(NOTE_RECOUNT, (Bytes){(char *)&recount->table, sizeof(Oid)},
                         (Bytes){(char *)&recount->counts, sizeof(RowCounts)});
        catalog_log_require_entry();
    }
}

static void count_commit(void) {
    foreach_ptr(TableChange, recount, recounts) {
        if (recount->counts.counted_at) row_counts_adopt(MyDatabaseId, recount->table, recount->counts);
    }
    foreach_ptr(TableChange, change, changes) {
        SharedCounts *counts = shared_counts_lock(MyDatabaseId, change->table, true);
        counts->unsaved.added += change->counts.added;
        counts->unsaved.changed += change->counts.changed;
        shared_counts_unlock(counts);
    }
}

static void on_transaction(XactEvent event, void *argument) {
    if (event == XACT_EVENT_PRE_COMMIT) {
        if (recounts) CommandCounterIncrement();
        if (TransactionIdIsValid(GetTopTransactionIdIfAny())) list_changes();
        if (recounts) announce_recounts();
        return;
    }
    if (event == XACT_EVENT_COMMIT) count_commit();
    recounts = changes = NIL;
}

void row_counts_init(void) {
    static const PgStat_KindInfo kind = {
        .name = "ourodb",
        .shared_size = sizeof(SharedCounts),
        .shared_data_off = offsetof(SharedCounts, saved),
        .shared_data_len = sizeof(SharedCounts) - offsetof(SharedCounts, saved),
    };
    pgstat_register_kind(KIND_OF_COUNTS, &kind);
    /* PostgreSQL calls transaction callbacks in the reverse order of their registration. The callback that commits in
     * the store is registered earlier, so on_transaction runs before it, and can still add its notes to that commit.
     */
    RegisterXactCallback(on_transaction, NULL);
}
