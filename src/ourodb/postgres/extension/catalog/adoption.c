/* Copies the stored catalog into a new data folder, which is called adoption.
 *
 * Adoption is one command of one transaction, so PostgreSQL's caches see only the image until all rows are there.
 */

#include "adoption.h"

#include "../base/internals.h"
#include "../format/catalog_keys.h"
#include "../transaction/descriptors.h"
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
#include "miscadmin.h"
#include "storage/smgr.h"
#include "utils/builtins.h"
#include "utils/pgstat_internal.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

typedef struct {
    Oid database;
    List *pairs;   /* All stored ones, in the order of their keys. */
    List *indexed; /* The OIDs of the tables with an index, ascending. */
} Adoption;

static bool has_run;

bool adoption_has_run(void) { return has_run; }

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
        HeapTuple row = catalog_of_key(pair->key) == IndexRelationId ? catalog_row_decode(pair->value) : NULL;
        if (row) tables = lappend_oid(tables, ((Form_pg_index)GETSTRUCT(row))->indrelid);
    }
    list_sort(tables, list_oid_cmp);
    return tables;
}

static bool is_indexed(const Adoption *adoption, Oid table) {
    List *tables = adoption->indexed;
    return tables && bsearch(&table, tables->elements, tables->length, sizeof(ListCell), oid_cmp);
}

/* A relation of the image keeps the image's file, whatever VACUUM FULL or REINDEX did on another seat. */
static void keep_file(Pair *pair, Form_pg_class image) {
    HeapTuple row = catalog_row_decode(pair->value);
    if (!row) return;
    Form_pg_class stored = (Form_pg_class)GETSTRUCT(row);
    stored->relfilenode = image->relfilenode;
    stored->relfrozenxid = image->relfrozenxid;
    stored->relminmxid = image->relminmxid;
    pair->value = (Bytes){(char *)row->t_data, row->t_len};
}

static bool may_replace_image(Relation catalog, List *pairs) {
    foreach_ptr(Pair, pair, pairs) {
        HeapTuple row = catalog_row_decode(pair->value);
        if (!row || catalog_row_may_be_in_image(catalog, row)) return true;
        heap_freetuple(row);
    }
    return false;
}

static void delete_replaced_rows(const Adoption *adoption, Relation catalog) {
    SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
    for (HeapTuple row; (row = systable_getnext(scan));) {
        Pair *pair = find_pair(adoption, catalog_row_key(adoption->database, catalog, row));
        if (!pair) continue;
        if (RelationGetRelid(catalog) == RelationRelationId) keep_file(pair, (Form_pg_class)GETSTRUCT(row));
        CatalogTupleDelete(catalog, &row->t_self);
    }
    systable_endscan(scan);
}

/* The file of a table or an index stays empty. */
static void create_file(const Adoption *adoption, Form_pg_class relation) {
    RelFileLocator locator = {MyDatabaseTableSpace, MyDatabaseId, relation->relfilenode};
    SMgrRelation file = smgropen(locator, INVALID_PROC_NUMBER);
    smgrcreate(file, MAIN_FORKNUM, false);
    if (relation->relkind == RELKIND_SEQUENCE) {
        Pair *state = find_pair(adoption, catalog_key(adoption->database, KEY_SEQUENCE, relation->relfilenode));
        if (!state) elog(ERROR, "the cluster has no value of the sequence \"%s\"", NameStr(relation->relname));
        sequence_adopt(file, state->value);
    }
    smgrclose(file);
    Pair *descriptor = find_pair(adoption, catalog_key(adoption->database, KEY_DESCRIPTOR, relation->relfilenode));
    if (descriptor) descriptor_adopt(locator, descriptor->value);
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

/* No row of the local catalogs is older than this server's first transaction. */
static void adopt_database(Form_pg_database database) {
    database->datfrozenxid = TransamVariables->oldestXid;
    database->datminmxid = FirstMultiXactId;
}

/* Autovacuum goes by these counts, once the server runs. */
static void count_rows(Oid database, Oid catalog, int count) {
    PgStat_EntryRef *entry = pgstat_get_entry_ref_locked(PGSTAT_KIND_RELATION, database, catalog, false);
    PgStat_StatTabEntry *counts = &((PgStatShared_Relation *)entry->shared_stats)->stats;
    counts->ins_since_vacuum = count;
    counts->mod_since_analyze = count;
    pgstat_unlock_entry(entry);
}

static void adopt_rows(const Adoption *adoption, Oid oid, List *pairs) {
    Relation catalog = table_open(oid, RowExclusiveLock);
    if (may_replace_image(catalog, pairs)) delete_replaced_rows(adoption, catalog);
    CatalogIndexState indexes = CatalogOpenIndexes(catalog);
    foreach_ptr(Pair, pair, pairs) {
        HeapTuple row = catalog_row_decode(pair->value);
        if (!row) continue;
        if (oid == RelationRelationId) adopt_relation(adoption, (Form_pg_class)GETSTRUCT(row));
        if (oid == DatabaseRelationId) adopt_database((Form_pg_database)GETSTRUCT(row));
        CatalogTupleInsertWithInfo(catalog, row, indexes);
        heap_freetuple(row);
    }
    CatalogCloseIndexes(indexes);
    table_close(catalog, NoLock);
    count_rows(adoption->database, oid, list_length(pairs));
}

void adopt_catalog(Oid database) {
    Assert(!IsUnderPostmaster);
    if (!OidIsValid(database)) internals_check_in_transaction();
    has_run = true;
    List *pairs = catalog_read(database);
    Adoption adoption = {database, pairs, indexed_tables(pairs)};
    PushActiveSnapshot(GetTransactionSnapshot());
    List *rows = NIL;
    foreach_ptr(Pair, pair, pairs) {
        Oid catalog = catalog_of_key(pair->key);
        if (!OidIsValid(catalog)) continue;
        rows = lappend(rows, pair);
        int next = foreach_current_index(pair) + 1;
        if (next < list_length(pairs) && catalog_of_key(((Pair *)list_nth(pairs, next))->key) == catalog) continue;
        adopt_rows(&adoption, catalog, rows);
        rows = NIL;
    }
    if (OidIsValid(database)) {
        CommandCounterIncrement();
        libraries_note();
    } else {
        locales_adopt();
    }
    PopActiveSnapshot();
}
