/* Under another server's snapshot, the tables show the time of the export, and the local catalogs that of the import.
 *
 * That makes no difference if the store has the same rows of a catalog at both times. The workers of pg_dump --jobs
 * query no catalog, so DDL doesn't disturb them.
 */

#include "imported_snapshots.h"

#include "../format/catalog_keys.h"
#include "../transaction/snapshots.h"
#include "../transaction/transaction.h"

#include "catalog/catalog.h"
#include "catalog/pg_largeobject.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

static struct {
    LocalTransactionId transaction;
    List *catalogs;
} checked;

static bool has_changed(Oid catalog, Moment exported, Moment imported) {
    Bytes prefix = catalog_key(IsSharedRelation(catalog) ? InvalidOid : MyDatabaseId, KEY_ROW, catalog);
    List *before = catalog_stored_pairs(prefix, exported), *after = catalog_stored_pairs(prefix, imported);
    if (list_length(before) != list_length(after)) return true;
    foreach_ptr(Pair, former, before) {
        const Pair *later = list_nth(after, foreach_current_index(former));
        if (!bytes_equal(former->key, later->key) || !bytes_equal(former->value, later->value)) return true;
    }
    return false;
}

void imported_snapshot_check_query(QueryDesc *query) {
    Moment imported = snapshot_foreign_import_time();
    if (imported == MOMENT_NEW) return;
    if (checked.transaction != MyProc->vxid.lxid) checked.catalogs = NIL;
    checked.transaction = MyProc->vxid.lxid;
    foreach_oid(oid, query->plannedstmt->relationOids) {
        /* in_catalog.c has a cheaper check. */
        if (!IsCatalogRelationOid(oid) || oid == LargeObjectRelationId || list_member_oid(checked.catalogs, oid))
            continue;
        if (has_changed(oid, *view_of(query->snapshot).moment, imported)) snapshot_report_change(get_rel_name(oid));
        MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
        checked.catalogs = lappend_oid(checked.catalogs, oid);
        MemoryContextSwitchTo(caller);
    }
}
