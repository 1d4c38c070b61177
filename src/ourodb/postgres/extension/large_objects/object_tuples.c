/* Turns the pairs of large objects into tuples and back, and gives each a ctid from which its key follows.
 *
 * These ctids lie in pages that no heap has, so ctids.c can tell them from the bounds of a client's ranges. Sixteen
 * objects share a page, and each has offsets for its first 7 MiB. Those ctids are the same in all sessions, and in the
 * order of the keys. There is no room for an object's later pages. The backend numbers the *segments* of these as it
 * meets them, and gives each a page behind the shared ones. It starts at random, so that it can refuse another's ctid.
 */

#include "object_tuples.h"

#include "../base/errors.h"
#include "../transaction/ctids.h"

#include "access/htup_details.h"
#include "common/pg_prng.h"
#include "fmgr.h"
#include "port/pg_crc32c.h"
#include "storage/large_object.h"
#include "utils/memutils.h"
#include "utils/rel.h"

enum { FIRST_OFFSET = 2 * MaxOffsetNumber, OBJECTS_IN_BLOCK = 16, NEAR_PAGES = 3584, SEGMENT_PAGES = 1 << 15 };
enum {
    END_OFFSET = FIRST_OFFSET + OBJECTS_IN_BLOCK * NEAR_PAGES,
    SHARED_BLOCKS = PG_UINT32_MAX / OBJECTS_IN_BLOCK + 1
};
StaticAssertDecl(END_OFFSET < MovedPartitionsOffsetNumber, "an offset has 16 bits");

typedef struct {
    Oid object;
    uint32 first_page;
} Segment;

static List *segments;
static BlockNumber first_segment_block;

static BlockNumber block_of(Segment wanted) {
    for (int i = list_length(segments) - 1; i >= 0; i--) {
        if (memcmp(list_nth(segments, i), &wanted, sizeof wanted) == 0) return first_segment_block + i;
    }
    if (!segments) {
        uint32 skipped = pg_prng_uint32(&pg_global_prng_state) % (SHARED_BLOCKS / 2);
        first_segment_block = OBJECT_CTIDS_FIRST_PAGE + SHARED_BLOCKS + skipped;
    }
    MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
    segments = lappend(segments, memcpy(palloc_object(Segment), &wanted, sizeof wanted));
    MemoryContextSwitchTo(caller);
    return first_segment_block + list_length(segments) - 1;
}

static bool is_shared(BlockNumber block) { return block - OBJECT_CTIDS_FIRST_PAGE < SHARED_BLOCKS; }

bool object_ctid_is_stored(Relation table, ItemPointer ctid) {
    return is_large_object_catalog(RelationGetRelid(table)) && ctid->ip_posid >= FIRST_OFFSET;
}

bool object_ctid_names_row(ItemPointer ctid) {
    BlockNumber block = ItemPointerGetBlockNumberNoCheck(ctid);
    if (ctid->ip_posid < FIRST_OFFSET || ctid->ip_posid >= END_OFFSET) return false;
    return is_shared(block) || block - first_segment_block < (BlockNumber)list_length(segments);
}

ItemPointerData object_ctid_of(Oid catalog, Bytes key) {
    Oid object = object_key_first(key);
    uint32 page = catalog == LargeObjectRelationId ? object_key_second(key) : 0, rest = page % SEGMENT_PAGES;
    ItemPointerData ctid;
    if (page < NEAR_PAGES)
        ItemPointerSet(&ctid, OBJECT_CTIDS_FIRST_PAGE + object / OBJECTS_IN_BLOCK,
                       FIRST_OFFSET + object % OBJECTS_IN_BLOCK * NEAR_PAGES + page);
    else ItemPointerSet(&ctid, block_of((Segment){object, page - rest}), FIRST_OFFSET + rest);
    return ctid;
}

Bytes object_ctid_key(Oid catalog, ItemPointer ctid) {
    BlockNumber block = ItemPointerGetBlockNumberNoCheck(ctid);
    uint32 number = ctid->ip_posid - FIRST_OFFSET;
    bool is_known = object_ctid_names_row(ctid);
    if (is_known && is_shared(block)) {
        Oid object = (block - OBJECT_CTIDS_FIRST_PAGE) * OBJECTS_IN_BLOCK + number / NEAR_PAGES;
        if (catalog == LargeObjectRelationId) return object_page_key(object, number % NEAR_PAGES);
        if (number % NEAR_PAGES == 0) return object_key(object);
    }
    if (!is_known || catalog != LargeObjectRelationId)
        refuse("a ctid from outside the session", "Find the row by its primary key.");
    const Segment *segment = list_nth(segments, block - first_segment_block);
    return object_page_key(segment->object, segment->first_page + number);
}

static ItemPointerData version_of(Bytes value) {
    pg_crc32c checksum;
    INIT_CRC32C(checksum);
    COMP_CRC32C(checksum, value.data, value.length);
    ItemPointerData version;
    ItemPointerSet(&version, checksum, END_OFFSET);
    return version;
}

/* heap_copytuple and heap_modify_tuple keep t_ctid, and no query shows it. */
void object_tuple_mark(Oid catalog, Pair pair, HeapTuple tuple) {
    tuple->t_tableOid = catalog;
    tuple->t_self = object_ctid_of(catalog, pair.key);
    tuple->t_data->t_ctid = version_of(pair.value);
}

bool object_tuple_is_outdated(HeapTuple tuple, ItemPointer ctid, Bytes newest) {
    ItemPointerData version = version_of(newest);
    bool stems_from_row = tuple->t_data->t_ctid.ip_posid == END_OFFSET && ItemPointerCompare(&tuple->t_self, ctid) == 0;
    return stems_from_row && ItemPointerCompare(&tuple->t_data->t_ctid, &version) != 0;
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
    object_tuple_mark(RelationGetRelid(catalog), pair, tuple);
    slot->tts_tableOid = RelationGetRelid(catalog);
    ItemPointerData ctid = tuple->t_self;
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
