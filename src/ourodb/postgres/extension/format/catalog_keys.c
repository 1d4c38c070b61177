/* Turns catalog rows into keys and values, and back. catalog_keys.h has the format. */

#include "catalog_keys.h"

#include "../base/gateway.h"
#include "../base/servers.h"

#include "access/genam.h"
#include "access/heaptoast.h"
#include "access/htup_details.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_index.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_type.h"
#include "libpq/pqformat.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"
#include "utils/syscache.h"

enum { SHARED_CATALOGS_SPACE = 2 };

Bytes catalog_space(Oid database) { return space_of(database, OidIsValid(database) ? 0 : SHARED_CATALOGS_SPACE); }

Bytes catalog_key(Oid database, CatalogKeyKind kind, Oid number) {
    char tail[1 + sizeof number] = {kind};
    number = pg_hton32(number);
    memcpy(tail + 1, &number, sizeof number);
    return bytes_join(catalog_space(database), (Bytes){tail, sizeof tail});
}

Oid catalog_number_of_key(Bytes key, CatalogKeyKind kind) {
    Assert(key.length > SPACE_BYTES);
    if (key.data[SPACE_BYTES] != (char)kind) return InvalidOid;
    Oid number;
    memcpy(&number, key.data + SPACE_BYTES + 1, sizeof number);
    return pg_ntoh32(number);
}

Oid catalog_of_key(Bytes key) { return catalog_number_of_key(key, KEY_ROW); }

/* Fills in the numbers of the key's columns, and returns their count. */
static int key_columns(Relation catalog, AttrNumber columns[INDEX_MAX_KEYS]) {
    Oid primary = RelationGetPrimaryKeyIndex(catalog, false);
    if (!OidIsValid(primary)) {
        for (int i = 0; i < RelationGetNumberOfAttributes(catalog); i++) columns[i] = i + 1;
        return RelationGetNumberOfAttributes(catalog);
    }
    HeapTuple row = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(primary));
    if (!row) elog(ERROR, "cache lookup failed for index %u", primary);
    Form_pg_index index = (Form_pg_index)GETSTRUCT(row);
    int count = index->indnkeyatts;
    memcpy(columns, index->indkey.values, count * sizeof(AttrNumber));
    ReleaseSysCache(row);
    return count;
}

Bytes catalog_row_key(Oid database, Relation catalog, HeapTuple row) {
    AttrNumber columns[INDEX_MAX_KEYS];
    int count = key_columns(catalog, columns);
    StringInfoData tail;
    initStringInfoExt(&tail, 32);
    for (int i = 0; i < count; i++) {
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(catalog), columns[i] - 1);
        bool is_null;
        Datum value = heap_getattr(row, columns[i], RelationGetDescr(catalog), &is_null);
        /* Only the provider of a security label is no number, and it ends its key. */
        Assert(!is_null && (column->attbyval || i == count - 1));
        if (column->attbyval) pq_sendint(&tail, DatumGetUInt32(value), column->attlen);
        else appendStringInfoString(&tail, TextDatumGetCString(value));
    }
    Oid owner = catalog->rd_rel->relisshared ? InvalidOid : database;
    return bytes_join(catalog_key(owner, KEY_ROW, RelationGetRelid(catalog)), (Bytes){tail.data, tail.len});
}

static RegProcedure equality_of(Oid type) {
    switch (type) {
    case BOOLOID: return F_BOOLEQ;
    case CHAROID: return F_CHAREQ;
    case INT2OID: return F_INT2EQ;
    case INT4OID: return F_INT4EQ;
    default: return F_OIDEQ;
    }
}

static Oid index_by_key(Relation catalog) {
    if (RelationGetRelid(catalog) == DependRelationId) return DependDependerIndexId;
    if (RelationGetRelid(catalog) == SharedDependRelationId) return SharedDependDependerIndexId;
    return RelationGetPrimaryKeyIndex(catalog, false);
}

List *catalog_rows_at(Relation catalog, Bytes key) {
    enum { NUMBERS_AT = SPACE_BYTES + 1 + sizeof(Oid), SEARCHED_MAX = 3 };
    AttrNumber columns[INDEX_MAX_KEYS];
    int column_count = Min(key_columns(catalog, columns), SEARCHED_MAX);
    StringInfoData numbers;
    initReadOnlyStringInfo(&numbers, (char *)key.data + NUMBERS_AT, key.length - NUMBERS_AT);
    ScanKeyData searched[SEARCHED_MAX];
    int count = 0;
    for (; count < column_count; count++) {
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(catalog), columns[count] - 1);
        if (!column->attbyval) break;
        Datum value = UInt32GetDatum(pq_getmsgint(&numbers, column->attlen));
        ScanKeyInit(&searched[count], columns[count], BTEqualStrategyNumber, equality_of(column->atttypid), value);
    }
    List *rows = NIL;
    Oid database = bytes_word(key, 0) >> 32;
    SysScanDesc scan = systable_beginscan(catalog, index_by_key(catalog), true, NULL, count, searched);
    for (HeapTuple row; (row = systable_getnext(scan));) {
        if (bytes_equal(catalog_row_key(database, catalog, row), key)) rows = lappend(rows, heap_copytuple(row));
    }
    systable_endscan(scan);
    return rows;
}

bool catalog_row_may_be_in_image(Relation catalog, HeapTuple row) {
    AttrNumber columns[INDEX_MAX_KEYS];
    int count = key_columns(catalog, columns);
    for (int i = 0; i < count; i++) {
        Oid type = TupleDescAttr(RelationGetDescr(catalog), columns[i] - 1)->atttypid;
        if (type != OIDOID && type != REGPROCOID) continue;
        bool is_null;
        Datum value = heap_getattr(row, columns[i], RelationGetDescr(catalog), &is_null);
        if (DatumGetObjectId(value) >= FirstNormalObjectId) return false;
    }
    return true;
}

Bytes catalog_row_encode(Relation catalog, HeapTuple row) {
    HeapTuple flat = toast_flatten_tuple(row, RelationGetDescr(catalog));
    /* Transaction ids and places mean nothing to another seat. */
    memset(flat->t_data, 0, offsetof(HeapTupleHeaderData, t_infomask2));
    flat->t_data->t_infomask &= ~HEAP_XACT_MASK;
    flat->t_data->t_infomask2 &= ~HEAP2_XACT_MASK;
    return (Bytes){(char *)flat->t_data, flat->t_len};
}

HeapTuple catalog_row_decode(Bytes value) {
    if (bytes_equal(value, ROW_DELETED)) return NULL;
    bytes_require(value, SizeofHeapTupleHeader, "catalog row");
    HeapTuple row = palloc0(HEAPTUPLESIZE + value.length);
    row->t_len = value.length;
    row->t_data = memcpy((char *)row + HEAPTUPLESIZE, value.data, value.length);
    return row;
}

static int compare_to_pair(const void *key, const void *cell) {
    return bytes_compare(*(const Bytes *)key, ((Pair *)lfirst((const ListCell *)cell))->key);
}

Pair *catalog_find_pair(List *pairs, Bytes key) {
    ListCell *cell = bsearch(&key, pairs->elements, pairs->length, sizeof *cell, compare_to_pair);
    return cell ? lfirst(cell) : NULL;
}

List *catalog_stored_pairs(Bytes prefix, Moment moment) {
    List *all = NIL;
    Span span = span_under(prefix);
    while (!span_is_empty(span)) {
        Pair *pairs;
        int count = gateway_scan(CONNECTION_SIDE, &moment, &span, false, SCAN_PAIRS_MAX, &pairs);
        for (int i = 0; i < count; i++) all = lappend(all, &pairs[i]);
    }
    return all;
}

List *catalog_read(Oid database) { return catalog_stored_pairs(catalog_space(database), servers_catalog_moment()); }

Bytes catalog_key_of(Oid database, Oid catalog, Oid object) {
    return bytes_join(catalog_key(database, KEY_ROW, catalog),
                      (Bytes){(char *)&(Oid){pg_hton32(object)}, sizeof object});
}

List *catalog_stored_rows(Bytes prefix, Moment moment) {
    List *rows = NIL;
    foreach_ptr(Pair, pair, catalog_stored_pairs(prefix, moment)) {
        HeapTuple row = catalog_row_decode(pair->value);
        if (row) rows = lappend(rows, row);
    }
    return rows;
}

HeapTuple catalog_stored_row(Oid database, Oid catalog, Oid object, Moment moment) {
    List *rows = catalog_stored_rows(catalog_key_of(database, catalog, object), moment);
    return rows ? linitial(rows) : NULL;
}
