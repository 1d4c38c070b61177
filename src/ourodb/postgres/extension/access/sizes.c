/* Reports the sizes of stored tables, indexes and databases.
 *
 * Each size function first runs as PostgreSQL has it, which checks arguments and rights, and measures the local files.
 * Then it adds what the store has (kv/gateway/sizes.py), and what this transaction has yet to send there.
 */

#include "sizes.h"

#include "../base/builtins.h"
#include "../base/relations.h"
#include "../format/layouts.h"
#include "../large_objects/object_keys.h"
#include "../transaction/buffer.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_tablespace.h"
#include "commands/dbcommands.h"
#include "commands/tablespace.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"

static BlockNumber last_pages; /* ANALYZE asks for the pages right before it draws its sample. */
static List *analyzed;         /* The tables that this transaction has sampled. */

static int64 bytes_of_space(Bytes prefix) {
    Space *space = buffer_space(prefix);
    Connection connection = space_is_private(space) ? CONNECTION_MAIN : CONNECTION_SIDE;
    int64 stored = space_may_store(space, prefix) ? gateway_size(connection, prefix, 1) : 0;
    return TYPEALIGN64(BLCKSZ, stored + (space ? space->written_bytes : 0));
}

/* Monitors divide by an index's size, so even one without entries has a page, as in PostgreSQL. */
static int64 bytes_of_relation(Relation relation) {
    if (table_is_stored(relation)) return bytes_of_space(relation_space(relation));
    if (is_large_object_catalog(RelationGetRelid(relation)))
        return bytes_of_space(space_of(MyDatabaseId, RelationGetRelid(relation)));
    if (relation->rd_rel->relkind != RELKIND_INDEX || !index_is_stored(relation)) return 0;
    int64 bytes = bytes_of_space(relation_space(relation));
    return Max(bytes, BLCKSZ);
}

static BlockNumber pages_of(Relation relation) {
    int64 pages = bytes_of_relation(relation) / BLCKSZ;
    return Min(Max(pages, 1), PG_INT32_MAX);
}

BlockNumber size_in_pages(Relation table) { return last_pages = pages_of(table); }

BlockNumber size_note_analysis(Relation table) {
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    analyzed = list_append_unique_oid(analyzed, RelationGetRelid(table));
    MemoryContextSwitchTo(caller);
    Assert(last_pages > 0);
    return last_pages;
}

static void note_pages(Oid oid) {
    Relation index = relation_open(oid, AccessShareLock);
    BlockNumber pages = pages_of(index);
    Relation catalog = relation_open(RelationRelationId, RowExclusiveLock);
    ScanKeyData key;
    ScanKeyInit(&key, Anum_pg_class_oid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(oid));
    HeapTuple row;
    void *update;
    systable_inplace_update_begin(catalog, ClassOidIndexId, true, NULL, 1, &key, &row, &update);
    if (!row) elog(ERROR, "cache lookup failed for index %u", oid);
    ((Form_pg_class)GETSTRUCT(row))->relpages = pages;
    systable_inplace_update_finish(update, row);
    relation_close(catalog, RowExclusiveLock);
    relation_close(index, AccessShareLock);
}

/* ANALYZE has taken each index's relpages from its empty file. It holds no such lock on a parent's children. */
static void on_transaction(XactEvent event, void *argument) {
    List *tables = analyzed;
    analyzed = NIL;
    if (event != XACT_EVENT_PRE_COMMIT || !tables) return;
    CommandCounterIncrement();
    foreach_oid(oid, tables) {
        if (!CheckRelationOidLockedByMe(oid, ShareUpdateExclusiveLock, true)) continue;
        Relation table = try_relation_open(oid, NoLock);
        if (!table) continue;
        foreach_oid(index, RelationGetIndexList(table)) note_pages(index);
        relation_close(table, NoLock);
    }
}

enum { OF_ITSELF = 1, OF_INDEXES = 2 };

static int64 stored_bytes(Oid oid, int parts) {
    Relation relation = try_relation_open(oid, AccessShareLock);
    if (!relation) return 0;
    int64 bytes = parts & OF_ITSELF ? bytes_of_relation(relation) : 0;
    if (parts & OF_INDEXES && table_is_stored(relation)) {
        foreach_oid(index, RelationGetIndexList(relation)) bytes += stored_bytes(index, OF_ITSELF);
    }
    relation_close(relation, AccessShareLock);
    return bytes;
}

/* A local file of less than a page is only a note of this extension. */
static Datum with_relation(FunctionCallInfo fcinfo, PGFunction original, int parts) {
    int64 local = DatumGetInt64(original(fcinfo));
    PG_RETURN_INT64(fcinfo->isnull ? 0 : local / BLCKSZ * BLCKSZ + stored_bytes(PG_GETARG_OID(0), parts));
}

static Datum relation_size(PG_FUNCTION_ARGS) {
    bool is_main = strcmp(text_to_cstring(PG_GETARG_TEXT_PP(1)), forkNames[MAIN_FORKNUM]) == 0;
    return with_relation(fcinfo, pg_relation_size, is_main ? OF_ITSELF : 0);
}

static Datum table_size(PG_FUNCTION_ARGS) { return with_relation(fcinfo, pg_table_size, OF_ITSELF); }

static Datum indexes_size(PG_FUNCTION_ARGS) { return with_relation(fcinfo, pg_indexes_size, OF_INDEXES); }

static Datum total_size(PG_FUNCTION_ARGS) {
    return with_relation(fcinfo, pg_total_relation_size, OF_ITSELF | OF_INDEXES);
}

static Datum with_database(FunctionCallInfo fcinfo, PGFunction original, Oid database) {
    int64 local = DatumGetInt64(original(fcinfo));
    Bytes prefix = {space_of(database, InvalidOid).data, sizeof database};
    PG_RETURN_INT64(fcinfo->isnull ? 0 : local + gateway_size(CONNECTION_SIDE, prefix, BLCKSZ));
}

static Datum database_size_by_oid(PG_FUNCTION_ARGS) {
    return with_database(fcinfo, pg_database_size_oid, PG_GETARG_OID(0));
}

static Datum database_size_by_name(PG_FUNCTION_ARGS) {
    return with_database(fcinfo, pg_database_size_name, get_database_oid(NameStr(*PG_GETARG_NAME(0)), false));
}

static Datum with_tablespace(FunctionCallInfo fcinfo, PGFunction original, Oid tablespace) {
    int64 local = DatumGetInt64(original(fcinfo));
    PG_RETURN_INT64(tablespace == DEFAULTTABLESPACE_OID ? local + gateway_size(CONNECTION_SIDE, (Bytes){"", 0}, BLCKSZ)
                                                        : local);
}

static Datum tablespace_size_by_oid(PG_FUNCTION_ARGS) {
    return with_tablespace(fcinfo, pg_tablespace_size_oid, PG_GETARG_OID(0));
}

static Datum tablespace_size_by_name(PG_FUNCTION_ARGS) {
    return with_tablespace(fcinfo, pg_tablespace_size_name, get_tablespace_oid(NameStr(*PG_GETARG_NAME(0)), false));
}

void sizes_init(void) {
    builtin_replace(F_PG_RELATION_SIZE_REGCLASS_TEXT, relation_size);
    builtin_replace(F_PG_TABLE_SIZE, table_size);
    builtin_replace(F_PG_INDEXES_SIZE, indexes_size);
    builtin_replace(F_PG_TOTAL_RELATION_SIZE, total_size);
    builtin_replace(F_PG_DATABASE_SIZE_OID, database_size_by_oid);
    builtin_replace(F_PG_DATABASE_SIZE_NAME, database_size_by_name);
    builtin_replace(F_PG_TABLESPACE_SIZE_OID, tablespace_size_by_oid);
    builtin_replace(F_PG_TABLESPACE_SIZE_NAME, tablespace_size_by_name);
    /* Later callbacks run first, so this one precedes the commit in the store. */
    RegisterXactCallback(on_transaction, NULL);
}
