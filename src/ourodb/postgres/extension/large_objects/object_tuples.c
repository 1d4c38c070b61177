/* Turns the pairs of large objects into tuples and back, and gives each a ctid from which its key follows.
 *
 * The block number of a ctid is the object's OID, and the offset counts its pages. That has no room for the pages beyond
 * 64 MiB. The backend numbers the *segments* of these as it meets them, and the block number is then the segment's.
 */

#include "object_tuples.h"

#include "../base/errors.h"

#include "access/htup_details.h"
#include "fmgr.h"
#include "storage/large_object.h"
#include "utils/memutils.h"
#include "utils/rel.h"

enum { FIRST_OFFSET = 2 * MaxOffsetNumber, NEAR_PAGES = 1 << 15, SEGMENT_PAGES = 1 << 14 };
StaticAssertDecl(FIRST_OFFSET + NEAR_PAGES + SEGMENT_PAGES < MovedPartitionsOffsetNumber, "an offset has 16 bits");

typedef struct {
    Oid object;
    uint32 first_page;
} Segment;

static List *segments;

static BlockNumber number_of(Segment wanted) {
    for (int i = list_length(segments) - 1; i >= 0; i--) {
        if (memcmp(list_nth(segments, i), &wanted, sizeof wanted) == 0) return i;
    }
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    segments = lappend(segments, memcpy(palloc_object(Segment), &wanted, sizeof wanted));
    MemoryContextSwitchTo(caller);
    return list_length(segments) - 1;
}

bool object_ctid_is_stored(Relation table, ItemPointer ctid) {
    return is_large_object_catalog(RelationGetRelid(table)) && ctid->ip_posid >= FIRST_OFFSET;
}

ItemPointerData object_ctid_of(Oid catalog, Bytes key) {
    Oid object = object_key_first(key);
    uint32 page = catalog == LargeObjectRelationId ? object_key_second(key) : 0, rest = page % SEGMENT_PAGES;
    ItemPointerData ctid;
    if (page < NEAR_PAGES) ItemPointerSet(&ctid, object, FIRST_OFFSET + page);
    else ItemPointerSet(&ctid, number_of((Segment){object, page - rest}), FIRST_OFFSET + NEAR_PAGES + rest);
    return ctid;
}

Bytes object_ctid_key(Oid catalog, ItemPointer ctid) {
    BlockNumber block = ItemPointerGetBlockNumberNoCheck(ctid);
    uint32 page = ctid->ip_posid - FIRST_OFFSET;
    if (catalog == LargeObjectMetadataRelationId && page == 0) return object_key(block);
    if (catalog == LargeObjectRelationId && page < NEAR_PAGES) return object_page_key(block, page);
    if (catalog != LargeObjectRelationId || block >= (BlockNumber)list_length(segments))
        refuse("a ctid from outside the session", "Find the row by its primary key.");
    const Segment *segment = list_nth(segments, block);
    return object_page_key(segment->object, segment->first_page + page - NEAR_PAGES);
}

void object_tuple_show(Relation catalog, Pair pair, TupleTableSlot *slot) {
    Oid oid = object_key_first(pair.key);
    Datum values[Natts_pg_largeobject] = {ObjectIdGetDatum(oid)};
    bool nulls[Natts_pg_largeobject] = {false};
    void *last;
    if (RelationGetRelid(catalog) == LargeObjectRelationId) {
        Bytes content = object_page_decode(pair.value);
        last = palloc(VARHDRSZ + content.length);
        SET_VARSIZE(last, VARHDRSZ + content.length);
        memcpy(VARDATA(last), content.data, content.length);
        values[1] = Int32GetDatum(object_key_second(pair.key));
    } else {
        LargeObject object = object_decode(oid, pair.value);
        last = object.acl;
        values[1] = ObjectIdGetDatum(object.owner);
    }
    values[2] = PointerGetDatum(last);
    nulls[2] = !last;
    HeapTuple tuple = heap_form_tuple(RelationGetDescr(catalog), values, nulls);
    if (last) pfree(last);
    tuple->t_data->t_choice.t_heap = (HeapTupleFields){.t_xmin = FrozenTransactionId};
    slot->tts_tableOid = tuple->t_tableOid = RelationGetRelid(catalog);
    ItemPointerData ctid = tuple->t_self = object_ctid_of(RelationGetRelid(catalog), pair.key);
    ExecForceStoreHeapTuple(tuple, slot, true);
    slot->tts_tid = ctid;
}

Pair object_tuple_pair(Oid catalog, const Datum *values, const bool *nulls) {
    StaticAssertStmt(Natts_pg_largeobject == Natts_pg_largeobject_metadata, "both catalogs have three columns");
    Oid oid = DatumGetObjectId(values[0]);
    if (catalog == LargeObjectMetadataRelationId) {
        LargeObject object = {oid, DatumGetObjectId(values[1]), nulls[2] ? NULL : DatumGetAclP(values[2])};
        return (Pair){object_key(oid), object_encode(object)};
    }
    bytea *data = DatumGetByteaPP(values[2]);
    if (DatumGetInt32(values[1]) < 0 || VARSIZE_ANY_EXHDR(data) > LOBLKSIZE)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("page %d of large object %u has a negative number, or over %d bytes", DatumGetInt32(values[1]),
                       oid, LOBLKSIZE));
    return (Pair){object_page_key(oid, DatumGetInt32(values[1])),
                  object_page_encode((Bytes){VARDATA_ANY(data), VARSIZE_ANY_EXHDR(data)})};
}
