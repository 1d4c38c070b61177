/* The bytes of values with an encoding. Each has its parts in the order in which the type's comparison looks at them.
 * This is a stored format; scalars.c has integers, strings and weighed texts.
 *
 *   xid8, pg_lsn  8 bytes
 *   tid           two integers: block and offset
 *   timetz        two integers: the time in UTC, and the zone
 *   macaddr       its 6 or 8 bytes
 *   inet          family | address without the host's bits | length of the mask | address
 *   bit string    the string of its bytes, and the integer count of its bits
 *   oidvector     the integer count, and an integer for each element
 *   citext        the text in lower case
 *   ltree         02 and a string for each label, then 01
 *   jsonb         01 null | 02 text | 03 numeric | 04 boolean | 05 array | 06 object. A container has its integer count
 *                 and then its members. Before these an array has 00 if it only wraps a scalar document, or else 01
 *   array         02 and the value, or 03 for a null, for each element; 01; then integers: the count of the dimensions,
 *                 their lengths, and their lower bounds
 *   range         01 if it is empty. Else 02 and both bounds: 01 for none below, 03 for none above, or 02, the value,
 *                 and 00 if the bound lies just before that value, or 01 if just after
 *   multirange    its ranges, then 01
 *
 * A key has a limit, and an index took these types in any size while it held only their hash. So a long value is *cut*:
 * it keeps its column's `cut_bytes`, and the SHA-256 of all its bytes follows. That still tells unequal values apart.
 */

#include "encoded_values.h"

#include <netinet/in.h>

#include "catalog/pg_collation.h"
#include "common/cryptohash.h"
#include "common/sha2.h"
#include "libpq/pqformat.h"
#include "utils/array.h"
#include "utils/date.h"
#include "utils/formatting.h"
#include "utils/inet.h"
#include "utils/jsonb.h"
#include "utils/lsyscache.h"
#include "utils/multirangetypes.h"
#include "utils/rangetypes.h"
#include "utils/varbit.h"

enum { LIST_END = 1, MEMBER, NULL_MEMBER };
enum { NONE_BELOW = 1, BOUNDED, NONE_ABOVE };
enum { JSON_NULL = 1, JSON_TEXT, JSON_NUMERIC, JSON_BOOLEAN, JSON_ARRAY, JSON_OBJECT };

/* An ltree is a varlena with a u16 count of labels. Each label is aligned, and has a u16 length before its name. */
enum { LTREE_HEAD_BYTES = MAXALIGN(VARHDRSZ + sizeof(uint16)) };

/* The steps whose bytes are those of a type in scalars.c. */
static const Oid SCALAR_TYPES[ENCODE_ARRAY] = {
    [ENCODE_BOOL] = BOOLOID,     [ENCODE_CHAR] = CHAROID,       [ENCODE_INT2] = INT2OID,
    [ENCODE_INT4] = INT4OID,     [ENCODE_INT8] = INT8OID,       [ENCODE_OID] = OIDOID,
    [ENCODE_FLOAT4] = FLOAT4OID, [ENCODE_FLOAT8] = FLOAT8OID,   [ENCODE_INTERVAL] = INTERVALOID,
    [ENCODE_UUID] = UUIDOID,     [ENCODE_NUMERIC] = NUMERICOID, [ENCODE_BYTEA] = BYTEAOID,
    [ENCODE_ENUM] = ANYENUMOID,  [ENCODE_TEXT] = TEXTOID,       [ENCODE_BPCHAR] = BPCHAROID,
    [ENCODE_NAME] = NAMEOID,
};

typedef struct {
    StringInfo key;
    const KeyColumn *column;
    int cut; /* The key's length at which the value is cut. */
} Writer;

static void add_value(const Writer *writer, Encoding encoding, Datum value);

/* Weights beyond the cut would order nothing. */
static void add_text(const Writer *writer, Bytes letters) {
    if (writer->column->form == FORM_WEIGHED && writer->key->len <= writer->cut)
        scalar_add_weights(writer->key, writer->column, letters);
    scalar_add_string(writer->key, letters.data, letters.length);
}

/* citext folds by the database's collation, whatever its column's is. */
static void add_citext(const Writer *writer, Bytes letters) {
    char *lower = str_tolower(letters.data, letters.length, DEFAULT_COLLATION_OID);
    add_text(writer, (Bytes){lower, strlen(lower)});
    pfree(lower);
}

static void add_tid(StringInfo key, ItemPointer tid) {
    scalar_add_integer(key, ItemPointerGetBlockNumberNoCheck(tid));
    scalar_add_integer(key, ItemPointerGetOffsetNumberNoCheck(tid));
}

static void add_timetz(StringInfo key, const TimeTzADT *time) {
    scalar_add_integer(key, time->time + time->zone * USECS_PER_SEC);
    scalar_add_integer(key, time->zone);
}

static void add_inet(StringInfo key, inet *address) {
    pq_sendbyte(key, ip_family(address));
    for (int i = 0; i < ip_addrsize(address); i++) {
        int bits = Max(0, Min(ip_bits(address) - i * BITS_PER_BYTE, BITS_PER_BYTE));
        pq_sendbyte(key, ip_addr(address)[i] & ~(PG_UINT8_MAX >> bits));
    }
    pq_sendbyte(key, ip_bits(address));
    pq_sendbytes(key, ip_addr(address), ip_addrsize(address));
}

static void add_bits(StringInfo key, VarBit *bits) {
    scalar_add_string(key, (char *)VARBITS(bits), VARBITBYTES(bits));
    scalar_add_integer(key, VARBITLEN(bits));
}

/* A cast from oid[] can make an oidvector of another shape, which has no order. */
static void add_oidvector(StringInfo key, oidvector *oids) {
    if (oids->ndim != 1 || oids->dataoffset != 0)
        ereport(ERROR, errcode(ERRCODE_DATATYPE_MISMATCH), errmsg("array is not a valid oidvector"));
    scalar_add_integer(key, oids->dim1);
    for (int i = 0; i < oids->dim1; i++) scalar_add_integer(key, oids->values[i]);
}

static void add_ltree(StringInfo key, struct varlena *path) {
    const char *label = (char *)path + LTREE_HEAD_BYTES;
    for (int left = *(uint16 *)VARDATA(path); left > 0; left--) {
        int length = *(const uint16 *)label;
        pq_sendbyte(key, MEMBER);
        scalar_add_string(key, label + sizeof(uint16), length);
        label += MAXALIGN(sizeof(uint16) + length);
    }
    pq_sendbyte(key, LIST_END);
}

static void add_json_token(const Writer *writer, const JsonbValue *token) {
    StringInfo key = writer->key;
    switch (token->type) {
    case jbvNull: pq_sendbyte(key, JSON_NULL); break;
    case jbvString:
        pq_sendbyte(key, JSON_TEXT);
        add_text(writer, (Bytes){token->val.string.val, token->val.string.len});
        break;
    case jbvNumeric:
        pq_sendbyte(key, JSON_NUMERIC);
        scalar_add(key, NUMERICOID, NumericGetDatum(token->val.numeric));
        break;
    case jbvBool:
        pq_sendbyte(key, JSON_BOOLEAN);
        pq_sendbyte(key, token->val.boolean);
        break;
    case jbvArray:
        pq_sendbyte(key, JSON_ARRAY);
        scalar_add_integer(key, token->val.array.nElems);
        pq_sendbyte(key, !token->val.array.rawScalar);
        break;
    case jbvObject:
        pq_sendbyte(key, JSON_OBJECT);
        scalar_add_integer(key, token->val.object.nPairs);
        break;
    default: elog(ERROR, "a jsonb value has a member of type %d", token->type);
    }
}

static void add_jsonb(const Writer *writer, Jsonb *document) {
    JsonbIterator *tokens = JsonbIteratorInit(&document->root);
    JsonbValue token;
    for (JsonbIteratorToken kind; (kind = JsonbIteratorNext(&tokens, &token, false)) != WJB_DONE;) {
        if (kind != WJB_END_ARRAY && kind != WJB_END_OBJECT) add_json_token(writer, &token);
    }
}

static void add_array(const Writer *writer, Encoding of_elements, ArrayType *array) {
    StringInfo key = writer->key;
    ArrayIterator elements = array_create_iterator(array, 0, NULL);
    Datum element;
    for (bool is_null; array_iterate(elements, &element, &is_null);) {
        pq_sendbyte(key, is_null ? NULL_MEMBER : MEMBER);
        if (!is_null) add_value(writer, of_elements, element);
    }
    array_free_iterator(elements);
    pq_sendbyte(key, LIST_END);
    scalar_add_integer(key, ARR_NDIM(array));
    for (int i = 0; i < ARR_NDIM(array); i++) scalar_add_integer(key, ARR_DIMS(array)[i]);
    for (int i = 0; i < ARR_NDIM(array); i++) scalar_add_integer(key, ARR_LBOUND(array)[i]);
}

static void add_bounds(const Writer *writer, Encoding of_bounds, const RangeBound bounds[2]) {
    pq_sendbyte(writer->key, MEMBER);
    for (const RangeBound *bound = bounds; bound < bounds + 2; bound++) {
        pq_sendbyte(writer->key, !bound->infinite ? BOUNDED : bound->lower ? NONE_BELOW : NONE_ABOVE);
        if (bound->infinite) continue;
        add_value(writer, of_bounds, bound->val);
        pq_sendbyte(writer->key, bound->lower != bound->inclusive);
    }
}

static void add_range(const Writer *writer, Encoding of_bounds, RangeType *range) {
    RangeBound bounds[2];
    bool is_empty;
    TypeCacheEntry *type = lookup_type_cache(RangeTypeGetOid(range), TYPECACHE_RANGE_INFO);
    range_deserialize(type, range, &bounds[0], &bounds[1], &is_empty);
    if (is_empty) pq_sendbyte(writer->key, LIST_END);
    else add_bounds(writer, of_bounds, bounds);
}

static void add_multirange(const Writer *writer, Encoding of_bounds, MultirangeType *ranges) {
    TypeCacheEntry *type = lookup_type_cache(MultirangeTypeGetOid(ranges), TYPECACHE_MULTIRANGE_INFO);
    for (uint32 i = 0; i < ranges->rangeCount; i++) {
        RangeBound bounds[2];
        multirange_get_bounds(type->rngtype, ranges, i, &bounds[0], &bounds[1]);
        add_bounds(writer, of_bounds, bounds);
    }
    pq_sendbyte(writer->key, LIST_END);
}

static void add_value(const Writer *writer, Encoding encoding, Datum value) {
    StringInfo key = writer->key;
    EncodingStep step = encoding_first(encoding);
    switch (step) {
    case ENCODE_UINT8: pq_sendint64(key, DatumGetUInt64(value)); break;
    case ENCODE_TID: add_tid(key, DatumGetItemPointer(value)); break;
    case ENCODE_TIMETZ: add_timetz(key, DatumGetTimeTzADTP(value)); break;
    case ENCODE_MACADDR: pq_sendbytes(key, DatumGetMacaddrP(value), sizeof(macaddr)); break;
    case ENCODE_MACADDR8: pq_sendbytes(key, DatumGetMacaddr8P(value), sizeof(macaddr8)); break;
    case ENCODE_INET: add_inet(key, DatumGetInetPP(value)); break;
    case ENCODE_BITS: add_bits(key, DatumGetVarBitP(value)); break;
    case ENCODE_OIDVECTOR: add_oidvector(key, (oidvector *)PG_DETOAST_DATUM(value)); break;
    case ENCODE_LTREE: add_ltree(key, PG_DETOAST_DATUM(value)); break;
    case ENCODE_TEXT:
    case ENCODE_BPCHAR:
    case ENCODE_NAME: add_text(writer, scalar_letters(SCALAR_TYPES[step], value)); break;
    case ENCODE_CITEXT: add_citext(writer, scalar_letters(TEXTOID, value)); break;
    case ENCODE_JSONB: add_jsonb(writer, DatumGetJsonbP(value)); break;
    case ENCODE_ARRAY: add_array(writer, encoding_of_element(encoding), DatumGetArrayTypeP(value)); break;
    case ENCODE_RANGE: add_range(writer, encoding_of_element(encoding), DatumGetRangeTypeP(value)); break;
    case ENCODE_MULTIRANGE:
        add_multirange(writer, encoding_of_element(encoding), DatumGetMultirangeTypeP(value));
        break;
    default: scalar_add(key, SCALAR_TYPES[step], value);
    }
}

static void cut_with_digest(StringInfo key, int start, int cut) {
    uint8 digest[PG_SHA256_DIGEST_LENGTH];
    pg_cryptohash_ctx *hash = pg_cryptohash_create(PG_SHA256);
    if (pg_cryptohash_init(hash) < 0 || pg_cryptohash_update(hash, (uint8 *)key->data + start, key->len - start) < 0 ||
        pg_cryptohash_final(hash, digest, sizeof digest) < 0)
        elog(ERROR, "could not compute the digest of a long key: %s", pg_cryptohash_error(hash));
    pg_cryptohash_free(hash);
    key->len = cut;
    pq_sendbytes(key, digest, sizeof digest);
    /* Some callers keep a batch of keys. */
    key->data = repalloc(key->data, key->maxlen = key->len + 1);
}

void encoded_add(StringInfo key, const KeyColumn *column, Datum value) {
    int start = key->len;
    Writer writer = {key, column, start + column->cut_bytes};
    add_value(&writer, column->encoding, value);
    if (key->len > writer.cut) cut_with_digest(key, start, writer.cut);
}

static void pass_value(KeyReader *key, Encoding encoding, bool has_weights);

/* A key may end with the part that the reader has found. */
static bool goes_on(const KeyReader *key) { return !key->is_cut && !key->found.kind; }

static void pass_integers(KeyReader *key, int64 count) {
    for (; count > 0 && goes_on(key); count--) scalar_take_integer(key);
}

static int64 take_count(KeyReader *key) {
    int64 count = DatumGetInt64(scalar_take_integer(key));
    return key->is_cut ? 0 : count;
}

static void pass_inet(KeyReader *key) {
    int address_bytes = scalar_take_byte(key) == PGSQL_AF_INET ? sizeof(struct in_addr) : sizeof(struct in6_addr);
    scalar_pass_bytes(key, 2 * address_bytes + 1);
}

static void pass_jsonb(KeyReader *key, bool has_weights) {
    for (int64 left = 1; left > 0 && goes_on(key); left--) {
        int type = scalar_take_byte(key);
        if (type == JSON_TEXT) scalar_pass_text(key, has_weights);
        if (type == JSON_NUMERIC) scalar_pass(key, NUMERICOID);
        if (type == JSON_ARRAY) left += take_count(key);
        if (type == JSON_OBJECT) left += 2 * take_count(key);
        if (type == JSON_ARRAY || type == JSON_BOOLEAN) scalar_take_byte(key);
    }
}

static void pass_array(KeyReader *key, Encoding of_elements, bool has_weights) {
    for (int mark; goes_on(key) && (mark = scalar_take_byte(key)) != LIST_END;) {
        if (mark == MEMBER) pass_value(key, of_elements, has_weights);
    }
    if (goes_on(key)) pass_integers(key, 2 * take_count(key));
}

/* False after an empty range, or the end of a multirange. */
static bool pass_range(KeyReader *key, Encoding of_bounds, bool has_weights) {
    if (scalar_take_byte(key) != MEMBER) return false;
    for (int i = 0; i < 2 && goes_on(key); i++) {
        if (scalar_take_byte(key) != BOUNDED) continue;
        pass_value(key, of_bounds, has_weights);
        if (goes_on(key)) scalar_take_byte(key);
    }
    return goes_on(key);
}

static void pass_value(KeyReader *key, Encoding encoding, bool has_weights) {
    EncodingStep step = encoding_first(encoding);
    switch (step) {
    case ENCODE_UINT8: scalar_pass_bytes(key, sizeof(uint64)); break;
    case ENCODE_TID:
    case ENCODE_TIMETZ: scalar_pass(key, INTERVALOID); break;
    case ENCODE_MACADDR: scalar_pass_bytes(key, sizeof(macaddr)); break;
    case ENCODE_MACADDR8: scalar_pass_bytes(key, sizeof(macaddr8)); break;
    case ENCODE_INET: pass_inet(key); break;
    case ENCODE_BITS:
        scalar_pass_string(key);
        pass_integers(key, 1);
        break;
    case ENCODE_OIDVECTOR: pass_integers(key, take_count(key)); break;
    case ENCODE_LTREE:
        while (scalar_take_byte(key) == MEMBER) scalar_pass_string(key);
        break;
    case ENCODE_ENUM: scalar_pass_label(key); break;
    case ENCODE_TEXT:
    case ENCODE_BPCHAR:
    case ENCODE_NAME:
    case ENCODE_CITEXT: scalar_pass_text(key, has_weights); break;
    case ENCODE_JSONB: pass_jsonb(key, has_weights); break;
    case ENCODE_ARRAY: pass_array(key, encoding_of_element(encoding), has_weights); break;
    case ENCODE_RANGE: pass_range(key, encoding_of_element(encoding), has_weights); break;
    case ENCODE_MULTIRANGE:
        while (pass_range(key, encoding_of_element(encoding), has_weights)) continue;
        break;
    default: scalar_pass(key, SCALAR_TYPES[step]);
    }
}

void encoded_pass(KeyReader *key, const KeyColumn *column) {
    const uint8 *end = key->end;
    key->ends_at_cut = end - key->at >= column->cut_bytes;
    if (key->ends_at_cut) key->end = key->at + column->cut_bytes;
    key->cut_part = NULL;
    pass_value(key, column->encoding, column->form == FORM_WEIGHED);
    const uint8 *cut = key->end;
    key->end = end;
    key->ends_at_cut = false;
    if (!key->is_cut) return;
    key->is_cut = false;
    scalar_pass_bytes(key, PG_SHA256_DIGEST_LENGTH);
    scalar_note_unsorted(key, UNSORTED_CUT, key->cut_part ? key->cut_part : cut);
}
