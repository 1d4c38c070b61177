/* Runs REINDEX CONCURRENTLY one index at a time.
 *
 * PostgreSQL builds a copy of each index, and swaps the two while others use them. A primary key that holds the rows
 * has nothing to build but order entries, and its copy must know that it is one (row_keys.c). So PostgreSQL gets a
 * statement for each index that has work.
 *
 * The swap also marks a deferrable original as immediate, and early releases of PostgreSQL 18 create its copy so. An
 * immediate index would refuse a duplicate that is gone by the check. Here it also has other keys, so its readers would
 * miss their rows. So each of the statement's transactions marks both indexes as deferrable again before it commits.
 */

#include "reindexing.h"

#include "../base/errors.h"
#include "../base/relations.h"
#include "../format/layouts.h"
#include "../write/row_keys.h"
#include "executor_hooks.h"

#include "access/genam.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* The rebuild of a deferrable index. The statement's lock lets nobody else add an index, so a new one is the copy. */
typedef struct {
    Oid table;
    List *other_indexes;
} Rebuild;

static bool is_concurrent(const ReindexStmt *statement) {
    bool is_on = false;
    foreach_node(DefElem, option, statement->params) {
        if (strcmp(option->defname, "concurrently") == 0) is_on = defGetBoolean(option);
    }
    return is_on;
}

static void lock_table_of_index(const RangeVar *name, Oid index, Oid earlier, void *argument) {
    if (!OidIsValid(index)) return;
    Oid table = IndexGetRelation(index, true);
    if (!OidIsValid(table))
        ereport(ERROR, errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("\"%s\" is not an index", name->relname));
    if (pg_class_aclcheck(table, GetUserId(), ACL_MAINTAIN) != ACLCHECK_OK)
        aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_INDEX, name->relname);
    LockRelationOid(table, ShareUpdateExclusiveLock);
}

static bool holds_rows(Relation index) {
    return index_is_stored(index) && index->rd_index->indisprimary && layout_of_index(index)->holds_rows;
}

static bool is_deferrable(Relation index) {
    return index_is_stored(index) && !index->rd_index->indimmediate && !index->rd_index->indisexclusion;
}

static bool is_unfit_for_swap(Relation relation) {
    if (relation->rd_index) return holds_rows(relation) || is_deferrable(relation);
    bool is_unfit = false;
    foreach_oid(oid, RelationGetIndexList(relation)) {
        Relation index = index_open(oid, AccessShareLock);
        is_unfit |= is_unfit_for_swap(index);
        index_close(index, AccessShareLock);
    }
    return is_unfit;
}

/* The named table or index with its partitions, or NIL if it has neither these nor an index unfit for a swap. */
static List *named_relations(const ReindexStmt *statement) {
    RangeVarGetRelidCallback check =
        statement->kind == REINDEX_OBJECT_INDEX ? lock_table_of_index : RangeVarCallbackMaintainsTable;
    Oid oid = RangeVarGetRelidExtended(statement->relation, ShareUpdateExclusiveLock, 0, check, NULL);
    if (RELKIND_HAS_PARTITIONS(get_rel_relkind(oid))) return find_all_inheritors(oid, NoLock, NULL);
    Relation relation = relation_open(oid, NoLock);
    List *named = is_unfit_for_swap(relation) ? list_make1_oid(oid) : NIL;
    relation_close(relation, NoLock);
    return named;
}

static void check_owner(Oid catalog, Oid object, ObjectType kind, const char *name) {
    if (!object_ownercheck(catalog, object, GetUserId()) && !has_privs_of_role(GetUserId(), ROLE_PG_MAINTAIN))
        aclcheck_error(ACLCHECK_NOT_OWNER, kind, name);
}

/* The indexes of some relations, of a schema, or with neither of the database. The list outlasts the transaction. */
static List *indexes_of(List *relations, Oid schema) {
    Relation catalog = relation_open(IndexRelationId, AccessShareLock);
    SysScanDesc scan = systable_beginscan(catalog, IndexRelidIndexId, true, NULL, 0, NULL);
    MemoryContext caller = MemoryContextSwitchTo(PortalContext);
    List *indexes = NIL;
    for (HeapTuple row; (row = systable_getnext(scan));) {
        Form_pg_index form = (Form_pg_index)GETSTRUCT(row);
        bool is_named = list_member_oid(relations, form->indexrelid) || list_member_oid(relations, form->indrelid);
        if ((relations && !is_named) || form->indrelid < FirstNormalObjectId) continue;
        Oid own = get_rel_namespace(form->indrelid);
        if ((OidIsValid(schema) && own != schema) || (isAnyTempNamespace(own) && !isTempNamespace(own))) continue;
        if (get_rel_relkind(form->indexrelid) == RELKIND_INDEX) indexes = lappend_oid(indexes, form->indexrelid);
    }
    MemoryContextSwitchTo(caller);
    systable_endscan(scan);
    relation_close(catalog, AccessShareLock);
    return indexes;
}

/* Like PostgreSQL, this passes over some indexes unless the statement names them. */
static bool is_skipped(Relation index, const ReindexStmt *statement) {
    Form_pg_index form = index->rd_index;
    if (statement->kind == REINDEX_OBJECT_INDEX || (form->indisvalid && !form->indisexclusion)) return false;
    char *name = psprintf("%s.%s", get_namespace_name(RelationGetNamespace(index)), RelationGetRelationName(index));
    if (form->indisvalid)
        ereport(WARNING, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                errmsg("cannot reindex exclusion constraint index \"%s\" concurrently, skipping", name));
    else
        ereport(WARNING, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("skipping reindex of invalid index \"%s\"", name), errhint("Use DROP INDEX or REINDEX INDEX."));
    return true;
}

static List *live_indexes_of(Oid oid) {
    Relation table = RelationIdGetRelation(oid);
    List *indexes = RelationGetIndexList(table);
    RelationClose(table);
    return indexes;
}

static void mark_deferrable(Oid index) {
    HeapTuple row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(index));
    if (!row) elog(ERROR, "could not find the row of index %u", index);
    Form_pg_index form = (Form_pg_index)GETSTRUCT(row);
    if (!form->indimmediate) return;
    form->indimmediate = false;
    PushActiveSnapshot(GetTransactionSnapshot());
    Relation catalog = relation_open(IndexRelationId, RowExclusiveLock);
    CatalogTupleUpdate(catalog, &row->t_self, row);
    relation_close(catalog, RowExclusiveLock);
    PopActiveSnapshot();
    CommandCounterIncrement();
}

/* PostgreSQL calls the latest callback first, so this precedes the one that stores the catalog's changes. */
static void keep_deferrable(XactEvent event, void *argument) {
    if (event != XACT_EVENT_PRE_COMMIT) return;
    const Rebuild *rebuild = argument;
    CommandCounterIncrement();
    foreach_oid(index, live_indexes_of(rebuild->table)) {
        if (!list_member_oid(rebuild->other_indexes, index)) mark_deferrable(index);
    }
}

/* The locks keep the index from being renamed, or made primary. */
static void reindex(Oid oid, PlannedStmt planned, const char *text) {
    ReindexStmt statement = *castNode(ReindexStmt, planned.utilityStmt);
    Oid table = IndexGetRelation(oid, true);
    if (!OidIsValid(table)) return;
    LockRelationOid(table, ShareUpdateExclusiveLock);
    Relation index = try_relation_open(oid, ShareUpdateExclusiveLock);
    if (!index) return;
    bool has_rows = holds_rows(index), must_stay_deferrable = is_deferrable(index);
    bool has_work = has_rows ? row_keys_need_order_entries(index) : !is_skipped(index, &statement);
    relation_close(index, NoLock);
    if (!has_work) return;
    /* The statement spans transactions, and so must its memory. */
    MemoryContextSwitchTo(PortalContext);
    statement.kind = REINDEX_OBJECT_INDEX;
    statement.relation = makeRangeVar(get_namespace_name(get_rel_namespace(oid)), get_rel_name(oid), -1);
    planned.utilityStmt = (Node *)&statement;
    Rebuild rebuild = {table, list_delete_oid(live_indexes_of(table), oid)};
    if (must_stay_deferrable) RegisterXactCallback(keep_deferrable, &rebuild);
    row_keys_expect_copy(has_rows ? oid : InvalidOid);
    PG_TRY();
    {
        statement_run_utility(&planned, text, false, PROCESS_UTILITY_TOPLEVEL, NULL, NULL, None_Receiver, NULL);
    }
    PG_FINALLY();
    {
        row_keys_expect_copy(InvalidOid);
        UnregisterXactCallback(keep_deferrable, &rebuild);
    }
    PG_END_TRY();
}

bool reindex_one_by_one(PlannedStmt *planned, const char *text, ProcessUtilityContext context) {
    ReindexStmt *statement = castNode(ReindexStmt, planned->utilityStmt);
    if (!is_concurrent(statement) || statement->kind == REINDEX_OBJECT_SYSTEM) return false;
    PreventInTransactionBlock(context == PROCESS_UTILITY_TOPLEVEL, "REINDEX CONCURRENTLY");
    List *relations = NIL;
    Oid schema = InvalidOid;
    if (statement->relation) {
        relations = named_relations(statement);
        if (!relations) return false;
    } else if (statement->kind == REINDEX_OBJECT_SCHEMA) {
        schema = get_namespace_oid(statement->name, false);
        if (schema == PG_CATALOG_NAMESPACE) return false;
        check_owner(NamespaceRelationId, schema, OBJECT_SCHEMA, statement->name);
    } else {
        char *database = get_database_name(MyDatabaseId);
        if (statement->name && strcmp(statement->name, database) != 0) return false;
        check_owner(DatabaseRelationId, MyDatabaseId, OBJECT_DATABASE, database);
    }
    foreach_oid(index, indexes_of(relations, schema)) {
        statement_next_transaction();
        PushActiveSnapshot(GetTransactionSnapshot());
        reindex(index, *planned, text);
    }
    statement_next_transaction();
    return true;
}
