/* Finds the catalog rows that a transaction has changed.
 *
 * PostgreSQL has no hook for changes of the catalog, but each leaves traces.
 *
 * The transaction's counts for pg_stat name the catalogs. A page that it has changed is not all-visible, and has a
 * later position in the log than the backend's last commit. On such a page, the rows' transaction ids tell the rest. So
 * the search reads only the pages that have changed since autovacuum's last visit.
 */

#include "catalog_changes.h"

#include "access/htup_details.h"
#include "access/visibilitymap.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/catalog.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_statistic.h"
#include "catalog/pg_statistic_ext_data.h"
#include "storage/bufmgr.h"
#include "storage/sinval.h"
#include "utils/lsyscache.h"
#include "utils/pgstat_internal.h"
#include "utils/rel.h"

List *changed_catalogs(void) {
    Assert(!IsSubTransaction());
    List *catalogs = NIL;
    for (PgStat_TableXactStatus *counts = pgstat_get_xact_stack_level(1)->first; counts; counts = counts->next) {
        Oid table = counts->parent->id;
        if (!IsCatalogRelationOid(table) || get_rel_relkind(table) != RELKIND_RELATION) continue;
        catalogs = list_append_unique_oid(catalogs, table);
    }
    return catalogs;
}

static bool is_removed_here(HeapTupleHeader row) {
    if (row->t_infomask & HEAP_XMAX_INVALID || HEAP_XMAX_IS_LOCKED_ONLY(row->t_infomask)) return false;
    return TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetUpdateXid(row));
}

static void search_page(Relation catalog, Page page, CatalogChanges *changes) {
    for (OffsetNumber offset = FirstOffsetNumber; offset <= PageGetMaxOffsetNumber(page); offset++) {
        ItemId item = PageGetItemId(page, offset);
        if (!ItemIdIsNormal(item)) continue;
        HeapTupleData row = {.t_len = ItemIdGetLength(item), .t_data = (HeapTupleHeader)PageGetItem(page, item)};
        bool is_added = TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row.t_data));
        if (is_added == is_removed_here(row.t_data)) continue;
        if (!is_added && RelationGetRelid(catalog) == LargeObjectRelationId)
            row.t_len = row.t_data->t_hoff + offsetof(FormData_pg_largeobject, data);
        List **rows = is_added ? &changes->added : &changes->removed;
        *rows = lappend(*rows, heap_copytuple(&row));
    }
}

CatalogChanges changed_rows(Relation catalog) {
    Assert(IsCatalogRelation(catalog));
    CatalogChanges changes = {NIL, NIL};
    Buffer map = InvalidBuffer;
    BlockNumber count = RelationGetNumberOfBlocks(catalog);
    for (BlockNumber block = 0; block < count; block++) {
        if (VM_ALL_VISIBLE(catalog, block, &map)) continue;
        Buffer buffer = ReadBuffer(catalog, block);
        LockBuffer(buffer, BUFFER_LOCK_SHARE);
        if (BufferGetLSNAtomic(buffer) > XactLastCommitEnd) search_page(catalog, BufferGetPage(buffer), &changes);
        UnlockReleaseBuffer(buffer);
    }
    if (BufferIsValid(map)) ReleaseBuffer(map);
    return changes;
}

List *changed_relations(void) {
    SharedInvalidationMessage *messages;
    bool invalidates_file;
    int count = xactGetCommittedInvalidationMessages(&messages, &invalidates_file);
    List *relations = NIL;
    for (int i = 0; i < count; i++) {
        if (messages[i].id != SHAREDINVALRELCACHE_ID || messages[i].rc.relId < FirstNormalObjectId) continue;
        relations = lappend_oid(relations, messages[i].rc.relId);
    }
    list_sort(relations, list_oid_cmp);
    list_deduplicate_oid(relations);
    return relations;
}

/* Not all follow from changed rows. A domain's new CHECK, for one, invalidates the unchanged row of its type. */
Bytes changed_caches(void) {
    SharedInvalidationMessage *messages;
    bool invalidates_file;
    int count = xactGetCommittedInvalidationMessages(&messages, &invalidates_file), kept = 0;
    for (int i = 0; i < count; i++) {
        bool is_of_all_relations = messages[i].id == SHAREDINVALRELCACHE_ID && !OidIsValid(messages[i].rc.relId);
        bool is_of_catalog = messages[i].id >= 0 || messages[i].id == SHAREDINVALCATALOG_ID;
        if (is_of_catalog || is_of_all_relations || messages[i].id == SHAREDINVALRELSYNC_ID)
            messages[kept++] = messages[i];
    }
    return (Bytes){(char *)messages, kept * sizeof *messages};
}

/* A large object's owner has a row in pg_shdepend. */
bool catalog_has_definitions(Oid catalog) {
    return OidIsValid(catalog) && catalog != StatisticRelationId && catalog != StatisticExtDataRelationId &&
           catalog != LargeObjectRelationId && catalog != LargeObjectMetadataRelationId &&
           catalog != SharedDependRelationId;
}
