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
#include "libraries.h"
#include "locales.h"
#include "sequences.h"

#include "access/htup_details.h"
#include "access/multixact.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_database.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/smgr.h"
#include "utils/builtins.h"
#include "utils/pgstat_internal.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

typedef struct {
    Oid database;
    List *pairs;   /* In the order of their keys. */
    List *indexed; /* The OIDs of the tables with an index, ascending. */
} Adoption;

static int compare_to_pair(const void *key, const void *cell) {
    return bytes_compare(*(const Bytes *)key, ((Pair *)lfirst((const ListCell *)cell))->key);
}

static Pair *find_pair(const Adoption *adoption, Bytes key) {
    ListCell *cell = bsearch(&key, adoption->pairs->elements, adoption->pairs->length, sizeof *cell, compare_to_pair);
    return cell ? lfirst(cell) : NULL;
}

static List *indexed_tables(List *pairs) {
    List *tables = NIL;
    foreach_ptr(Pair, pair, pairs) {
        bool is_index = catalog_of_key(pair->key) == IndexRelationId && pair->value.data;
        HeapTuple row = is_index ? catalog_row_decode(pair->value) : NULL;
        if (row) tables = lappend_oid(tables, ((Form_pg_index)GETSTRUCT(row))->indrelid);
    }
    list_sort(tables, list_oid_cmp);
    return tables;
}

static bool is_indexed(const Adoption *adoption, Oid table) {
    List *tables = adoption->indexed;
    return tables && bsearch(&table, tables->elements, tables->length, sizeof(ListCell), oid_cmp);
}

static void raise_flags(Form_pg_class relation, Form_pg_class former) {
    relation->relhasindex |= former->relhasindex;
    relation->relhasrules |= former->relhasrules;
    relation->relhastriggers |= former->relhastriggers;
}

/* What only this server knows of a row. A relation of the image keeps its file, whatever VACUUM FULL did elsewhere. */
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
    }
}

/* Returns the last that it has deleted, or NULL. A relation's lock keeps changes in place away meanwhile. */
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
        Pair *state = find_pair(adoption, catalog_key(adoption->database, KEY_SEQUENCE, relation->relfilenode));
        if (!state) elog(ERROR, "the cluster has no value of the sequence \"%s\"", NameStr(relation->relname));
        sequence_adopt(file, state->value);
    }
    smgrclose(file);
}

static void adopt_relation(const Adoption *adoption, Form_pg_class relation) {
    if (relation->oid < FirstNormalObjectId) return;
    Pair *estimates = find_pair(adoption, catalog_key(adoption->database, KEY_ESTIMATES, relation->oid));
    if (estimates) {
        bytes_require(estimates->value, ESTIMATES_BYTES, "size estimate");
        memcpy((char *)relation + ESTIMATES_OFFSET, estimates->value.data, ESTIMATES_BYTES);
    }
    relation->relhasindex |= is_indexed(adoption, relation->oid);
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
    Adoption adoption = {database, pairs, indexed_tables(pairs)};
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

void adopt_catalog(Oid database) {
    Assert(!IsUnderPostmaster);
    if (!OidIsValid(database)) internals_check_in_transaction();
    is_follower = true;
    List *pairs = catalog_read(database);
    PushActiveSnapshot(GetTransactionSnapshot());
    adopt_pairs(database, pairs);
    if (OidIsValid(database)) {
        CommandCounterIncrement();
        libraries_note();
    } else {
        locales_adopt();
    }
    PopActiveSnapshot();
}
