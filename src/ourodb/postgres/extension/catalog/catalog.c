/* Stores a transaction's changes of the catalog.
 *
 * The catalog rows that a transaction has changed join its commit in the store, so DDL is atomic with the rows.
 *
 * DDL runs on the local catalog, under PostgreSQL's own locks. The store commits before PostgreSQL does, and the next
 * writer of a row waits for PostgreSQL's commit, so both see each row's changes in one order. Changes in place wait for
 * no commit. Therefore the estimates of pg_class have their own keys, and adoption.c derives relhasindex.
 */

#include "catalog.h"

#include "../base/errors.h"
#include "../base/servers.h"
#include "../format/catalog_keys.h"
#include "../large_objects/migration.h"
#include "../transaction/catalog_log.h"
#include "../transaction/descriptors.h"
#include "../transaction/oids.h"
#include "../transaction/transaction.h"
#include "catalog_changes.h"
#include "catalog_chunks.h"
#include "collations.h"
#include "sequences.h"
#include "temporary.h"

#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/table.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/indexing.h"
#include "catalog/pg_am.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_largeobject_metadata.h"
#include "catalog/pg_statistic.h"
#include "catalog/storage.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* Whether a catalog row stays on this server, as the statistics of its own catalogs do. */
static bool is_local(HTAB *answers, Relation catalog, HeapTuple row) {
    bool is_statistic = RelationGetRelid(catalog) == StatisticRelationId;
    if (is_statistic && ((Form_pg_statistic)GETSTRUCT(row))->starelid < FirstNormalObjectId) return true;
    return temporary_owns_row(answers, catalog, row);
}

static void remove_relation(Form_pg_class removed) {
    HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(removed->oid));
    if (!row) transaction_put(catalog_key(MyDatabaseId, KEY_ESTIMATES, removed->oid), NO_BYTES);
    if (!row && removed->relkind == RELKIND_INDEX) descriptor_wish_spread(removed->oid, false);
    bool keeps_storage = row && ((Form_pg_class)GETSTRUCT(row))->relfilenode == removed->relfilenode;
    if (removed->relkind == RELKIND_SEQUENCE && !keeps_storage) {
        transaction_put(catalog_key(MyDatabaseId, KEY_SEQUENCE, removed->relfilenode), NO_BYTES);
    }
}

/* A rewrite notes the table's oldest transaction ids. Our rows have none, so no VACUUM would raise them, and PostgreSQL
 * would at last refuse all writes for fear of a wraparound. This clears them in the local row, and in its copy.
 */
static void clear_oldest_ids(Relation catalog, Form_pg_class added) {
    HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(added->oid));
    if (!row) elog(ERROR, "cache lookup failed for relation %u", added->oid);
    Form_pg_class local = (Form_pg_class)GETSTRUCT(row);
    local->relfrozenxid = added->relfrozenxid = InvalidTransactionId;
    local->relminmxid = added->relminmxid = InvalidMultiXactId;
    CatalogTupleUpdate(catalog, &row->t_self, row);
    CommandCounterIncrement();
}

static void add_relation(Relation catalog, Form_pg_class added) {
    if (added->oid < FirstNormalObjectId) return;
    if (added->relkind == RELKIND_SEQUENCE) sequence_publish(added->oid);
    if (RELKIND_HAS_TABLE_AM(added->relkind) && added->relam == HEAP_TABLE_AM_OID) {
        refuse("lasting tables with another access method than heap", "Leave the access method as it is.");
    }
    if (TransactionIdIsValid(added->relfrozenxid)) clear_oldest_ids(catalog, added);
}

static Oid oid_of(HeapTuple row) { return *(Oid *)GETSTRUCT(row); }

/* Another server may give out the same number, also that of a temporary object. */
static void check_new_oids(Relation catalog, CatalogChanges changes) {
    /* Clients may choose the numbers of large objects, whose unique index finds a conflict. */
    if (RelationGetRelid(catalog) == LargeObjectMetadataRelationId) return;
    if (strcmp(NameStr(TupleDescAttr(RelationGetDescr(catalog), 0)->attname), "oid") != 0) return;
    Oid *former = palloc_array(Oid, list_length(changes.removed));
    foreach_ptr(HeapTupleData, row, changes.removed) former[foreach_current_index(row)] = oid_of(row);
    qsort(former, list_length(changes.removed), sizeof(Oid), oid_cmp);
    foreach_ptr(HeapTupleData, row, changes.added) {
        if (!bsearch(GETSTRUCT(row), former, list_length(changes.removed), sizeof(Oid), oid_cmp))
            oids_check_own(oid_of(row));
    }
}

/* Returns whether a lasting row has changed. An added row overwrites the removal of its key. */
static bool publish_rows(HTAB *answers, Oid oid) {
    Relation catalog = table_open(oid, AccessShareLock);
    CatalogChanges changes = changed_rows(catalog);
    check_new_oids(catalog, changes);
    bool has_changed = false;
    foreach_ptr(HeapTupleData, row, changes.removed) {
        if (is_local(answers, catalog, row)) continue;
        if (oid == RelationRelationId) remove_relation((Form_pg_class)GETSTRUCT(row));
        Bytes absence = catalog_row_may_be_in_image(catalog, row) ? ROW_DELETED : NO_BYTES;
        Bytes key = catalog_row_key(MyDatabaseId, catalog, row);
        transaction_put(key, absence);
        catalog_chunks_delete(key, catalog, row);
        has_changed = true;
    }
    foreach_ptr(HeapTupleData, row, changes.added) {
        if (is_local(answers, catalog, row)) {
            temporary_check_own_row(answers, oid, row);
            continue;
        }
        if (oid == RelationRelationId) add_relation(catalog, (Form_pg_class)GETSTRUCT(row));
        collations_note_row(oid, row);
        if (oid == DependRelationId) temporary_check_dependency(answers, row);
        catalog_chunks_put(catalog_row_key(MyDatabaseId, catalog, row), catalog_row_encode(catalog, row));
        has_changed = true;
    }
    table_close(catalog, AccessShareLock);
    return has_changed;
}

static void publish_estimates(Oid relation) {
    HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relation));
    if (!row || ((Form_pg_class)GETSTRUCT(row))->relpersistence == RELPERSISTENCE_TEMP) return;
    Bytes estimates = {(char *)GETSTRUCT(row) + ESTIMATES_OFFSET, ESTIMATES_BYTES};
    transaction_put(catalog_key(MyDatabaseId, KEY_ESTIMATES, relation), estimates);
    Form_pg_class form = (Form_pg_class)GETSTRUCT(row);
    RelationFlags flags = {form->relhasindex, form->relhasrules, form->relhastriggers};
    catalog_log_note(NOTE_FLAGS, (Bytes){(char *)&relation, sizeof relation}, (Bytes){(char *)&flags, sizeof flags});
}

/* Drops the spaces whose empty local files PostgreSQL is about to delete. */
static void drop_spaces(void) {
    RelFileLocator *files;
    int count = smgrGetPendingDeletes(true, &files);
    for (int i = 0; i < count; i++) {
        if (files[i].dbOid != MyDatabaseId || files[i].relNumber < FirstNormalObjectId) continue;
        transaction_drop_space(space_of(MyDatabaseId, files[i].relNumber));
        descriptor_delete(files[i].relNumber);
    }
}

static void publish_catalogs(List *catalogs) {
    migration_check_commit(catalogs);
    /* Toasted values need a snapshot. */
    PushActiveSnapshot(GetTransactionSnapshot());
    HTAB *answers = temporary_answers();
    bool has_changed = false;
    foreach_oid(catalog, catalogs) {
        if (!publish_rows(answers, catalog)) continue;
        has_changed = true;
        if (catalog_has_definitions(catalog)) transaction_changes_definitions();
    }
    PopActiveSnapshot();
    if (!has_changed) return;
    /* PostgreSQL would run ON COMMIT after the store's commit, when a user's mistake there would end the server. */
    PreCommit_on_commit_actions();
    transaction_changes_catalog();
}

void catalog_publish(void) {
    /* A change of the catalog writes to the local log, and a change of our tables does not. */
    if (XactLastRecEnd == InvalidXLogRecPtr || is_follower) return;
    MemoryContext outer = MemoryContextSwitchTo(TopTransactionContext);
    CommandCounterIncrement();
    List *catalogs = changed_catalogs();
    if (catalogs) publish_catalogs(catalogs);
    List *relations = changed_relations();
    foreach_oid(relation, relations) publish_estimates(relation);
    catalog_log_note(NOTE_CACHES, (Bytes){"", 0}, changed_caches());
    drop_spaces();
    MemoryContextSwitchTo(outer);
}
