/* Copies stored rows into the local catalog, which is called adoption.
 *
 * Adoption is one command of one transaction, so PostgreSQL's caches see only the former catalog until all rows are
 * there.
 */

#include "adoption.h"

#include "../base/internals.h"
#include "../base/servers.h"
#include "../format/catalog_keys.h"
#include "../transaction/descriptors.h"
#include "catalog_chunks.h"
#include "libraries.h"
#include "locales.h"
#include "sequences.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_database.h"
#include "catalog/pg_event_trigger.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_trigger.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/smgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/pgstat_internal.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

typedef struct {
    Oid database;
    List *pairs; /* In the order of their keys. */
    /* The tables that have such objects. VACUUM clears a table's flags on one server, so a stored row may lack them. */
    List *indexed;
    List *ruled;
    List *triggered;
} Adoption;

/* The OIDs, ascending, that the rows of a catalog have at an offset. */
static List *tables_in(List *pairs, Oid catalog, size_t offset) {
    List *tables = NIL;
    foreach_ptr(Pair, pair, pairs) {
        HeapTuple row =
            catalog_of_key(pair->key) == catalog && pair->value.data ? catalog_row_decode(pair->value) : NULL;
        if (!row) continue;
        tables = lappend_oid(tables, *(Oid *)((char *)GETSTRUCT(row) + offset));
        heap_freetuple(row);
    }
    list_sort(tables, list_oid_cmp);
    return tables;
}

static bool is_among(List *tables, Oid table) {
    return tables && bsearch(&table, tables->elements, tables->length, sizeof(ListCell), oid_cmp);
}

static void raise_flags(Form_pg_class relation, Form_pg_class former) {
    relation->relhasindex |= former->relhasindex;
    relation->relhasrules |= former->relhasrules;
    relation->relhastriggers |= former->relhastriggers;
}

/* Keeps a row's local fields. A relation of the image keeps its file, whatever VACUUM FULL did elsewhere. */
static void keep_local_fields(Oid catalog, HeapTuple row, HeapTuple former) {
    if (catalog == RelationRelationId) {
        Form_pg_class relation = (Form_pg_class)GETSTRUCT(row), local = (Form_pg_class)GETSTRUCT(former);
        raise_flags(relation, local);
        if (relation->oid >= FirstNormalObjectId) return;
        relation->relfilenode = local->relfilenode;
        relation->relfrozenxid = local->relfrozenxid;
        relation->relminmxid = local->relminmxid;
    } else if (catalog == DatabaseRelationId && IsUnderPostmaster) {
        Form_pg_database database = (Form_pg_database)GETSTRUCT(row), local = (Form_pg_database)GETSTRUCT(former);
        database->datfrozenxid = local->datfrozenxid;
        database->datminmxid = local->datminmxid;
        database->dathasloginevt |= local->dathasloginevt;
    }
}

/* Deletes a key's local rows, and returns the last or NULL. A relation's lock keeps changes in place away. */
static HeapTuple delete_former_rows(Relation catalog, Bytes key) {
    HeapTuple former = NULL;
    foreach_ptr(HeapTupleData, row, catalog_rows_at(catalog, key)) {
        bool is_relation = RelationGetRelid(catalog) == RelationRelationId && IsUnderPostmaster;
        former = is_relation ? SearchSysCacheLockedCopy1(RELOID, ((Form_pg_class)GETSTRUCT(row))->oid) : row;
        if (!former) elog(ERROR, "a row of pg_class has vanished during its adoption");
        CatalogTupleDelete(catalog, &former->t_self);
        if (is_relation) UnlockTuple(catalog, &former->t_self, InplaceUpdateTupleLock);
    }
    return former;
}

/* The file of a table or an index stays empty. An index may take over that of another. */
static void create_file(const Adoption *adoption, Form_pg_class relation) {
    RelFileLocator locator = {MyDatabaseTableSpace, MyDatabaseId, relation->relfilenode};
    SMgrRelation file = smgropen(locator, INVALID_PROC_NUMBER);
    smgrcreate(file, MAIN_FORKNUM, true);
    if (relation->relkind == RELKIND_SEQUENCE && smgrnblocks(file, MAIN_FORKNUM) == 0) {
        Pair *state =
            catalog_find_pair(adoption->pairs, catalog_key(adoption->database, KEY_SEQUENCE, relation->relfilenode));
        if (!state) elog(ERROR, "the cluster has no value of the sequence \"%s\"", NameStr(relation->relname));
        sequence_adopt(file, state->value);
    }
    smgrclose(file);
}

static void adopt_relation(const Adoption *adoption, Form_pg_class relation) {
    if (relation->oid < FirstNormalObjectId) return;
    Pair *estimates = catalog_find_pair(adoption->pairs, catalog_key(adoption->database, KEY_ESTIMATES, relation->oid));
    if (estimates) {
        bytes_require(estimates->value, ESTIMATES_BYTES, "size estimate");
        memcpy((char *)relation + ESTIMATES_OFFSET, estimates->value.data, ESTIMATES_BYTES);
    }
    relation->relhasindex |= is_among(adoption->indexed, relation->oid);
    relation->relhasrules |= is_among(adoption->ruled, relation->oid);
    relation->relhastriggers |= is_among(adoption->triggered, relation->oid);
    if (RELKIND_HAS_STORAGE(relation->relkind)) create_file(adoption, relation);
}

/* No row of the local catalogs is older than this server's oldest transaction. */
static void adopt_database(Form_pg_database database) {
    MultiXactId next;
    MultiXactOffset offset;
    Oid owner;
    database->datfrozenxid = TransamVariables->oldestXid;
    MultiXactGetCheckptMulti(false, &next, &offset, &database->datminmxid, &owner);
}

/* Autovacuum goes by these counts, once the server runs. */
static void count_rows(Oid database, Oid catalog, int count) {
    PgStat_EntryRef *entry = pgstat_get_entry_ref_locked(PGSTAT_KIND_RELATION, database, catalog, false);
    PgStat_StatTabEntry *counts = &((PgStatShared_Relation *)entry->shared_stats)->stats;
    counts->ins_since_vacuum = count;
    counts->mod_since_analyze = count;
    pgstat_unlock_entry(entry);
}

/* All deletions come first, since two rows may have swapped their names. */
static void adopt_rows(const Adoption *adoption, Oid oid, List *pairs) {
    Relation catalog = table_open(oid, RowExclusiveLock);
    List *rows = NIL;
    foreach_ptr(Pair, pair, pairs) {
        HeapTuple row = pair->value.data ? catalog_row_decode(pair->value) : NULL;
        bool may_replace = IsUnderPostmaster || !row || catalog_row_may_be_in_image(catalog, row);
        HeapTuple former = may_replace ? delete_former_rows(catalog, pair->key) : NULL;
        if (!row) continue;
        if (oid == RelationRelationId) adopt_relation(adoption, (Form_pg_class)GETSTRUCT(row));
        if (oid == DatabaseRelationId) adopt_database((Form_pg_database)GETSTRUCT(row));
        if (former) keep_local_fields(oid, row, former);
        rows = lappend(rows, row);
    }
    CatalogIndexState indexes = CatalogOpenIndexes(catalog);
    foreach_ptr(HeapTupleData, row, rows) CatalogTupleInsertWithInfo(catalog, row, indexes);
    CatalogCloseIndexes(indexes);
    list_free_deep(rows);
    table_close(catalog, NoLock);
    if (!IsUnderPostmaster) count_rows(adoption->database, oid, list_length(pairs));
}

void adopt_pairs(Oid database, List *pairs) {
    catalog_chunks_join(pairs);
    Adoption adoption = {
        database,
        pairs,
        tables_in(pairs, IndexRelationId, offsetof(FormData_pg_index, indrelid)),
        tables_in(pairs, RewriteRelationId, offsetof(FormData_pg_rewrite, ev_class)),
        tables_in(pairs, TriggerRelationId, offsetof(FormData_pg_trigger, tgrelid)),
    };
    List *rows = NIL;
    foreach_ptr(Pair, pair, pairs) {
        RelFileNumber described = catalog_number_of_key(pair->key, KEY_DESCRIPTOR);
        if (RelFileNumberIsValid(described) && pair->value.data)
            descriptor_adopt((RelFileLocator){MyDatabaseTableSpace, MyDatabaseId, described}, pair->value);
        Oid catalog = catalog_of_key(pair->key);
        if (!OidIsValid(catalog)) continue;
        rows = lappend(rows, pair);
        int next = foreach_current_index(pair) + 1;
        if (next < list_length(pairs) && catalog_of_key(((Pair *)list_nth(pairs, next))->key) == catalog) continue;
        adopt_rows(&adoption, catalog, rows);
        rows = NIL;
    }
}

static bool is_login_trigger(const Pair *pair) {
    if (catalog_of_key(pair->key) != EventTriggerRelationId || !pair->value.data) return false;
    HeapTuple row = catalog_row_decode(pair->value);
    return row && namestrcmp(&((Form_pg_event_trigger)GETSTRUCT(row))->evtevent, "login") == 0;
}

void adopt_login_triggers(List *pairs) {
    bool is_found = false;
    foreach_ptr(Pair, pair, pairs) is_found |= is_login_trigger(pair);
    if (!is_found) return;
    Relation databases = table_open(DatabaseRelationId, RowExclusiveLock);
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_database_oid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(MyDatabaseId));
    HeapTuple row;
    void *state;
    systable_inplace_update_begin(databases, DatabaseOidIndexId, true, NULL, 1, &key, &row, &state);
    if (!row) elog(ERROR, "the database %u has no row", MyDatabaseId);
    ((Form_pg_database)GETSTRUCT(row))->dathasloginevt = true;
    systable_inplace_update_finish(state, row);
    table_close(databases, NoLock);
}

void adopt_catalog(Oid database) {
    Assert(!IsUnderPostmaster);
    if (!OidIsValid(database)) internals_check_in_transaction();
    is_follower = true;
    List *pairs = catalog_read(database);
    PushActiveSnapshot(GetTransactionSnapshot());
    adopt_pairs(database, pairs);
    if (OidIsValid(database)) {
        CommandCounterIncrement();
        adopt_login_triggers(pairs);
        libraries_note();
    } else {
        locales_adopt();
    }
    PopActiveSnapshot();
}
