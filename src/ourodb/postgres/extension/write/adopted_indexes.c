/* Makes an index the primary key without reading its table.
 *
 * Rows are usually stored under their primary key, so a new one would move them all, under ACCESS EXCLUSIVE. Instead
 * the index gets FORMAT_SECONDARY and keeps its entries. The rows keep their keys, and new ones get hidden keys, as in
 * any table whose primary key was dropped.
 *
 * After a rollback that format stays in this server's copy of the descriptor. It does no harm there: it means nothing
 * for an index that isn't primary, and each adoption either stores it again or gives the index new storage.
 */

#include "adopted_indexes.h"

#include "../base/relations.h"
#include "../format/keys.h"
#include "../transaction/buffer.h"
#include "../transaction/descriptors.h"
#include "../transaction/statement.h"
#include "../transaction/transaction.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "commands/cluster.h"
#include "executor/spi.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

static object_access_hook_type next_access_hook;

/* An empty table's rewrite is free. Shards that a user has bounded by values must go on following the primary key. */
static bool prefers_rewrite(Oid oid) {
    Relation table = table_open(oid, NoLock);
    Bytes space = relation_space(table);
    table_close(table, NoLock);
    /* New storage may have yet to inherit its shards. */
    if (space_is_private(buffer_space(space))) buffer_place(buffer_space(space), NO_BYTES);
    Span rows = {key_after_long_values(space), span_under(space).end};
    if (transaction_scan(view_newest(), &rows, false, 1, &(Pair *){NULL}) == 0 && span_is_empty(rows)) return true;
    return gateway_shards(SHARDS_SHOW, &space, 1).shard_count > 0;
}

/* Returns the row of pg_index that this command has just written. The caches still have the one before. */
static Form_pg_index changed_form_of(Oid index) {
    Relation catalog = table_open(IndexRelationId, AccessShareLock);
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_index_indexrelid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(index));
    SysScanDesc scan = systable_beginscan(catalog, IndexRelidIndexId, true, SnapshotSelf, 1, &key);
    HeapTuple row = heap_copytuple(systable_getnext(scan));
    systable_endscan(scan);
    table_close(catalog, AccessShareLock);
    if (!row) elog(ERROR, "could not find the row of index %u", index);
    return (Form_pg_index)GETSTRUCT(row);
}

/* The entries of a deferrable index have other keys than those of an immediate one. */
static void follow_change(Relation index) {
    Form_pg_index form = changed_form_of(RelationGetRelid(index));
    if (form->indisprimary == index->rd_index->indisprimary && form->indimmediate == index->rd_index->indimmediate)
        return;
    LockRelation(index, AccessExclusiveLock);
    if (form->indimmediate && !prefers_rewrite(form->indrelid)) {
        descriptor_change_format(index, FORMAT_SECONDARY);
        return;
    }
    MemoryContext caller = MemoryContextSwitchTo(current_statement->memory);
    current_statement->outdated_indexes = lappend_oid(current_statement->outdated_indexes, RelationGetRelid(index));
    MemoryContextSwitchTo(caller);
}

static void on_object_access(ObjectAccessType access, Oid catalog, Oid object, int column, void *argument) {
    if (next_access_hook) next_access_hook(access, catalog, object, column, argument);
    if (access != OAT_POST_ALTER || catalog != IndexRelationId || !statement_is(T_AlterTableStmt)) return;
    Relation index = index_open(object, AccessShareLock);
    if (index_is_stored(index)) follow_change(index);
    index_close(index, AccessShareLock);
}

static bool folds_by_icu(const IndexLayout *layout) {
    for (int i = 0; i < layout->column_count; i++) {
        if (form_folds_by_icu((ColumnForm){.encoding = layout->columns[i].encoding})) return true;
    }
    return false;
}

bool adopted_key_could_hold_rows(Relation table) {
    if (table->rd_rel->relkind != RELKIND_RELATION || !table_is_stored(table)) return false;
    Oid primary = RelationGetPrimaryKeyIndex(table, false);
    foreach_ptr(IndexLayout, layout, layout_of_table(table)->indexes) {
        if (layout->index == primary) return layout->is_strict && !folds_by_icu(layout);
    }
    return false;
}

void adopted_key_take_rows(Oid oid) {
    Relation table = table_open(oid, NoLock);
    Oid primary = RelationGetPrimaryKeyIndex(table, false), clustered = InvalidOid;
    foreach_oid(index, RelationGetIndexList(table)) {
        if (get_index_isclustered(index)) clustered = index;
    }
    char *name = quote_qualified_identifier(get_namespace_name(RelationGetNamespace(table)), get_rel_name(oid));
    table_close(table, NoLock);
    ereport(NOTICE, errmsg("rewriting \"%s\" in the order of its primary key", get_rel_name(oid)),
            errdetail("ADD PRIMARY KEY USING INDEX has left the rows under their former keys. "
                      "The table is locked until the transaction ends."));
    SPI_connect();
    SPI_execute(psprintf("CLUSTER %s USING %s", name, quote_identifier(get_rel_name(primary))), false, 0);
    SPI_finish();
    /* A dump of the schema would show the index that CLUSTER has marked. */
    table = table_open(oid, NoLock);
    mark_index_clustered(table, clustered, true);
    table_close(table, NoLock);
    CommandCounterIncrement();
}

void adopted_indexes_init(void) {
    next_access_hook = object_access_hook;
    object_access_hook = on_object_access;
}
