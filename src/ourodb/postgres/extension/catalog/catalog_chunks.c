/* Cuts long catalog rows into chunks, and joins these. */

#include "catalog_chunks.h"

#include "../transaction/transaction.h"

#include "access/detoast.h"
#include "access/htup_details.h"
#include "utils/rel.h"

enum { ROW_CHUNK_BYTES = 256 << 10, MARK = '+', MARK_BYTES = 1 + sizeof(uint32) };

static Bytes with_number(Bytes start, uint32 number) {
    return bytes_join(start, (Bytes){(char *)&(uint32){pg_hton32(number)}, sizeof number});
}

static Bytes key_of_chunk(Bytes row_key, Size offset) {
    Bytes key = with_number(row_key, offset / ROW_CHUNK_BYTES);
    ((char *)key.data)[SPACE_BYTES] = KEY_CHUNK;
    return key;
}

void catalog_chunks_put(Bytes key, Bytes row) {
    if (row.length <= VALUE_BYTES_MAX) {
        transaction_put(key, row);
        return;
    }
    transaction_put(key, with_number((Bytes){&(char){MARK}, 1}, row.length));
    for (int at = 0; at < row.length; at += ROW_CHUNK_BYTES)
        transaction_put(key_of_chunk(key, at), (Bytes){row.data + at, Min(row.length - at, ROW_CHUNK_BYTES)});
}

/* Each server compresses its copy of a row anew, so the local size doesn't tell the stored one. But no server's copy is
 * longer than this, and the deletion of an absent chunk does no harm.
 */
static Size uncompressed_bytes(Relation catalog, HeapTuple row) {
    TupleDesc columns = RelationGetDescr(catalog);
    Size bytes = row->t_len;
    for (int i = 0; i < columns->natts; i++) {
        bool is_null = TupleDescCompactAttr(columns, i)->attlen != -1;
        Datum value = is_null ? 0 : heap_getattr(row, i + 1, columns, &is_null);
        if (!is_null) bytes += MAXALIGN(toast_raw_datum_size(value));
    }
    return bytes;
}

void catalog_chunks_delete(Bytes key, Relation catalog, HeapTuple row) {
    Size bytes = HeapTupleHasExternal(row) ? uncompressed_bytes(catalog, row) : 0;
    if (bytes <= VALUE_BYTES_MAX) return;
    for (Size at = 0; at < bytes; at += ROW_CHUNK_BYTES) transaction_put(key_of_chunk(key, at), NO_BYTES);
}

static Bytes joined(List *pairs, const Pair *marked) {
    uint32 length;
    memcpy(&length, marked->value.data + 1, sizeof length);
    length = pg_ntoh32(length);
    char *row = palloc(length);
    for (uint32 at = 0; at < length; at += ROW_CHUNK_BYTES) {
        const Pair *chunk = catalog_find_pair(pairs, key_of_chunk(marked->key, at));
        if (!chunk || chunk->value.length != (int)Min(length - at, ROW_CHUNK_BYTES))
            ereport(ERROR, errcode(ERRCODE_DATA_CORRUPTED),
                    errmsg("a chunk of a row in the catalog with OID %u is missing", catalog_of_key(marked->key)));
        memcpy(row + at, chunk->value.data, chunk->value.length);
    }
    return (Bytes){row, length};
}

void catalog_chunks_join(List *pairs) {
    foreach_ptr(Pair, pair, pairs) {
        if (pair->value.length == MARK_BYTES && pair->value.data[0] == MARK && OidIsValid(catalog_of_key(pair->key)))
            pair->value = joined(pairs, pair);
    }
}
