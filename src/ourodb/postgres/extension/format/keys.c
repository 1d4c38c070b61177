/* Keys whose bytes sort as their values do. This is a stored format. All numbers are big-endian.
 *
 *   row              table's space | columns of the primary key
 *   row, hidden key  table's space | 04 | id: u64 microseconds, and 6 random bytes of the backend
 *   long value       table's space | 00 | id
 *   entry            index's space | columns | row's key without its space   ->   row's key without its space
 *   mark of a lapse  index's space | 05   ->   05
 *
 * In a *spread* space, rows and entries have a *bucket* behind the space: 10 plus a hash of all that follows, in four
 * bits. So rising keys go to 16 places, and equal unique values still meet in one key. A *search key* has 20 in that
 * byte. It sorts by the values, and never leaves the backend (merges.c).
 *
 * The entry of a strict index ends after the columns, unless a null frees it from the constraint. Rows keep their keys
 * when the primary key is dropped. A column is 01 for a null that comes first, 03 for one that comes last, or 02 and
 * the value, with all bits of the value inverted if the column descends. No value is the beginning of another.
 *
 *   integer    80 + n and its n lowest bytes, as few as possible; 7f - n if it is negative. Also boolean, "char",
 *              oid, money, date, time and timestamps, as the numbers that PostgreSQL keeps, and an enum, as its OID
 *   interval   two integers: whole days, with 30 for a month, and the microseconds that remain
 *   float      the bits of a float8 as an integer, all but the sign inverted if it is negative; -0 is 0, NaN is highest
 *   string     its bytes, with 00 ff for 00, then 00 01. For text, name, bytea, and char(n) without trailing blanks
 *   numeric    01 -Infinity, 02 negative, 03 zero, 04 positive, 05 Infinity, 06 NaN. After 02 and 04 come the integer e
 *              and the string d, both inverted after 02, where the amount is 0.d times 10^e and d has no outer zeros
 *   weighed    its weights (weights.h), 00, and the string
 *   uuid       its 16 bytes
 *   any other  the u32 of a hash function, or nothing, as the index's descriptor says
 */

#include "keys.h"

#include <math.h>

#include "../base/gateway.h"
#include "weights.h"

#include "common/pg_prng.h"
#include "libpq/pqformat.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/numeric.h"
#include "utils/timestamp.h"
#include "utils/uuid.h"
#include "utils/varlena.h"

enum { LONG_VALUE, NULL_FIRST, NOT_NULL, NULL_LAST, HIDDEN, LAPSE };
enum { FIRST_BUCKET = 0x10, ANY_BUCKET = FIRST_BUCKET + BUCKET_COUNT };
enum { MINUS_INFINITY = 1, NEGATIVE, ZERO, POSITIVE, PLUS_INFINITY, NOT_A_NUMBER };
enum { USUAL_VALUE_BYTES = 32, BACKEND_BYTES = 6 };

static void invert_from(StringInfo key, int start) {
    for (int i = start; i < key->len; i++) key->data[i] = ~key->data[i];
}

static void add_integer(StringInfo key, int64 number) {
    int length = 0;
    for (uint64 rest = number < 0 ? ~number : number; rest != 0; rest >>= 8) length++;
    uint64 bytes = pg_hton64(number);
    pq_sendbyte(key, number < 0 ? 0x7f - length : 0x80 + length);
    pq_sendbytes(key, (char *)&bytes + sizeof bytes - length, length);
}

static void add_interval(StringInfo key, const Interval *interval) {
    int64 days = (int64)interval->month * DAYS_PER_MONTH + interval->day + interval->time / USECS_PER_DAY;
    int64 rest_us = interval->time % USECS_PER_DAY;
    add_integer(key, rest_us < 0 ? days - 1 : days);
    add_integer(key, rest_us < 0 ? rest_us + USECS_PER_DAY : rest_us);
}

static void add_float(StringInfo key, double number) {
    int64 bits = 0;
    if (isnan(number)) bits = PG_INT64_MAX;
    else if (number != 0) memcpy(&bits, &number, sizeof bits);
    add_integer(key, bits < 0 ? bits ^ PG_INT64_MAX : bits);
}

static void add_string(StringInfo key, const char *data, int length) {
    for (int i = 0; i < length; i++) {
        appendStringInfoCharMacro(key, data[i]);
        if (data[i] == '\0') pq_sendbyte(key, 0xff);
    }
    pq_sendint16(key, 1);
}

static void add_text(StringInfo key, text *value, bool is_padded) {
    int length = VARSIZE_ANY_EXHDR(value);
    add_string(key, VARDATA_ANY(value), is_padded ? bpchartruelen(VARDATA_ANY(value), length) : length);
}

static int class_of_numeric(Numeric number, const char *decimal) {
    if (numeric_is_nan(number)) return NOT_A_NUMBER;
    if (numeric_is_inf(number)) return decimal[0] == '-' ? MINUS_INFINITY : PLUS_INFINITY;
    if (strcmp(decimal, "0") == 0) return ZERO;
    return decimal[0] == '-' ? NEGATIVE : POSITIVE;
}

static void add_numeric(StringInfo key, Numeric number) {
    char *digits = numeric_normalize(number);
    int class = class_of_numeric(number, digits);
    pq_sendbyte(key, class);
    if (class != NEGATIVE && class != POSITIVE) return;
    if (class == NEGATIVE) digits++;
    int point = strcspn(digits, ".");
    memmove(digits + point, digits + point + 1, strlen(digits + point));
    int zeros = strspn(digits, "0");
    int end = strlen(digits);
    while (digits[end - 1] == '0') end--;
    int start = key->len;
    add_integer(key, point - zeros);
    add_string(key, digits + zeros, end - zeros);
    if (class == NEGATIVE) invert_from(key, start);
}

static int64 integer_of(Oid type, Datum value) {
    switch (type) {
    case BOOLOID: return DatumGetBool(value);
    case CHAROID: return DatumGetUInt8(value);
    case INT2OID: return DatumGetInt16(value);
    case INT4OID:
    case DATEOID: return DatumGetInt32(value);
    case OIDOID:
    case ANYENUMOID: return DatumGetObjectId(value);
    default: return DatumGetInt64(value);
    }
}

static void add_exact(StringInfo key, Oid type, Datum value) {
    Assert(OidIsValid(key_kind_of(type)));
    if (type == TEXTOID || type == BYTEAOID || type == BPCHAROID)
        add_text(key, DatumGetTextPP(value), type == BPCHAROID);
    else if (type == NAMEOID) add_string(key, DatumGetCString(value), strlen(DatumGetCString(value)));
    else if (type == UUIDOID) pq_sendbytes(key, DatumGetUUIDP(value)->data, UUID_LEN);
    else if (type == NUMERICOID) add_numeric(key, DatumGetNumeric(value));
    else if (type == FLOAT4OID) add_float(key, DatumGetFloat4(value));
    else if (type == FLOAT8OID) add_float(key, DatumGetFloat8(value));
    else if (type == INTERVALOID) add_interval(key, DatumGetIntervalP(value));
    else add_integer(key, integer_of(type, value));
}

static StringInfoData continued(Bytes key, int mark) {
    StringInfoData longer;
    initStringInfoExt(&longer, key.length + USUAL_VALUE_BYTES);
    pq_sendbytes(&longer, key.data, key.length);
    pq_sendbyte(&longer, mark);
    return longer;
}

static Bytes finished(StringInfoData key) { return (Bytes){key.data, key.len}; }

/* FNV-1a, with the finalizer of MurmurHash3. PostgreSQL's own hashes depend on the machine. */
static int bucket_for(Bytes rest) {
    uint64 hash = UINT64CONST(0xcbf29ce484222325);
    for (int i = 0; i < rest.length; i++) hash = (hash ^ (uint8)rest.data[i]) * UINT64CONST(0x100000001b3);
    hash = (hash ^ hash >> 33) * UINT64CONST(0xff51afd7ed558ccd);
    hash = (hash ^ hash >> 33) * UINT64CONST(0xc4ceb9fe1a85ec53);
    return hash >> 60;
}

static Bytes with_bucket_byte(Bytes key, int byte) {
    Assert(key.length > SPACE_BYTES);
    char *copy = memcpy(palloc(key.length), key.data, key.length);
    copy[SPACE_BYTES] = byte;
    return (Bytes){copy, key.length};
}

Bytes key_root(const IndexLayout *layout) {
    return layout->is_spread ? finished(continued(layout->space, ANY_BUCKET)) : layout->space;
}

Bytes key_in_bucket(Bytes search_key) {
    Assert(search_key.data[SPACE_BYTES] == ANY_BUCKET);
    return with_bucket_byte(search_key, FIRST_BUCKET + bucket_for(bytes_from(search_key, SPACE_BYTES + 1)));
}

Bytes key_in_any_bucket(Bytes key) { return with_bucket_byte(key, ANY_BUCKET); }

/* A span's end may be the beginning of the next bucket. */
static Bytes bound_moved(Bytes bound, int distance) {
    return with_bucket_byte(bound, bound.data[SPACE_BYTES] + distance);
}

Span span_in_bucket(Span span, int bucket) {
    return (Span){bound_moved(span.first, bucket - BUCKET_COUNT), bound_moved(span.end, bucket - BUCKET_COUNT)};
}

Bytes bound_in_any_bucket(Bytes bound, int bucket) { return bound_moved(bound, BUCKET_COUNT - bucket); }

Bytes key_of_bucket(Bytes space, int bucket) { return finished(continued(space, FIRST_BUCKET + bucket)); }

int key_bucket(Bytes key) {
    int bucket = key.length > SPACE_BYTES ? key.data[SPACE_BYTES] - FIRST_BUCKET : -1;
    return 0 <= bucket && bucket < BUCKET_COUNT ? bucket : -1;
}

Bytes key_converted(Bytes key, bool is_spread) {
    Bytes space = {key.data, SPACE_BYTES};
    Bytes rest = bytes_from(key, SPACE_BYTES + (key_bucket(key) >= 0));
    return bytes_join(is_spread ? key_of_bucket(space, bucket_for(rest)) : space, rest);
}

static uint32 hash_of(KeyColumn *column, Datum value) {
    if (!column->hash.fn_addr)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("index \"%s\" was built with a hash function that has been dropped or replaced",
                       get_rel_name(column->index)),
                errhint("Run REINDEX INDEX."));
    return DatumGetUInt32(FunctionCall1Coll(&column->hash, column->collation, value));
}

static void add_weights(StringInfo key, const KeyColumn *column, Oid type, Datum value) {
    if (column->has_other_weights)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("index \"%s\" was built with another version of its collation", get_rel_name(column->index)),
                errhint("Run REINDEX INDEX."));
    text *whole = type == NAMEOID ? cstring_to_text(DatumGetCString(value)) : DatumGetTextPP(value);
    Bytes letters = {VARDATA_ANY(whole), VARSIZE_ANY_EXHDR(whole)};
    if (type == BPCHAROID) letters.length = bpchartruelen(VARDATA_ANY(whole), letters.length);
    Bytes weights = weights_of(letters, column->collation);
    pq_sendbytes(key, weights.data, weights.length);
    pq_sendbyte(key, 0);
    pfree((char *)weights.data);
}

Bytes key_with_weights(Bytes key, KeyColumn *column, Oid type, Datum value) {
    StringInfoData longer = continued(key, NOT_NULL);
    add_weights(&longer, column, type, value);
    if (column->is_descending) invert_from(&longer, key.length + 1);
    return finished(longer);
}

Bytes key_with_value(Bytes key, KeyColumn *column, Oid type, Datum value) {
    StringInfoData longer = continued(key, NOT_NULL);
    if (column->form == FORM_WEIGHED) add_weights(&longer, column, type, value);
    if (column->form >= FORM_EXACT) add_exact(&longer, type, value);
    if (column->form == FORM_HASH) pq_sendint32(&longer, hash_of(column, value));
    if (column->is_descending) invert_from(&longer, key.length + 1);
    return finished(longer);
}

Bytes key_with_null(Bytes key, const KeyColumn *column) {
    return finished(continued(key, column->has_nulls_first ? NULL_FIRST : NULL_LAST));
}

Bytes key_with_any_value(Bytes key) { return finished(continued(key, NOT_NULL)); }

/* Half of the store's bound is for the values, and half for the row's key. */
Bytes key_of_values(IndexLayout *layout, const Datum *values, const bool *nulls) {
    Assert(layout->space.length == SPACE_BYTES);
    Bytes key = key_root(layout);
    for (int i = 0; i < layout->column_count; i++) {
        KeyColumn *column = &layout->columns[i];
        key = nulls[i] ? key_with_null(key, column) : key_with_value(key, column, column->type, values[i]);
    }
    if (key.length > KEY_BYTES_MAX / 2)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("a key of %d bytes for index \"%s\" is over OuroDB's limit of %d", key.length,
                       get_rel_name(layout->index), KEY_BYTES_MAX / 2),
                errhint("Use a hash index, or index a digest of the value."));
    return layout->is_spread && layout->is_strict && layout_constrains(layout, nulls) ? key_in_bucket(key) : key;
}

Bytes key_of_entry(const IndexLayout *layout, Bytes of_values, const bool *nulls, Bytes row_key) {
    Assert(of_values.length > SPACE_BYTES && row_key.length > SPACE_BYTES);
    if (layout->is_strict && layout_constrains(layout, nulls)) return of_values;
    Bytes key = bytes_join(of_values, bytes_from(row_key, SPACE_BYTES));
    return layout->is_spread ? key_in_bucket(key) : key;
}

LongId key_new_id(void) {
    static TimestampTz last;
    static uint64 backend;
    if (last == 0) backend = pg_prng_uint64(&pg_global_prng_state);
    TimestampTz now = GetCurrentTimestamp();
    last = Max(last + 1, now);
    LongId id;
    memcpy(id.bytes, &(uint64){pg_hton64(last)}, sizeof last);
    memcpy(id.bytes + sizeof last, &backend, BACKEND_BYTES);
    return id;
}

static Bytes with_id(Bytes space, int mark, LongId id) {
    StringInfoData key = continued(space, mark);
    pq_sendbytes(&key, id.bytes, sizeof id);
    return finished(key);
}

Bytes key_hidden(Relation table) {
    Bytes key = with_id(relation_space(table), HIDDEN, key_new_id());
    return layout_of_table(table)->is_spread ? key_converted(key, true) : key;
}

Bytes key_of_lapse(Bytes space) { return finished(continued(space, LAPSE)); }

Bytes key_of_long_value(Bytes space, LongId id) { return with_id(space, LONG_VALUE, id); }

bool key_is_of_long_value(Bytes key) { return key.length > SPACE_BYTES && key.data[SPACE_BYTES] == LONG_VALUE; }

Bytes key_of_long_values(Bytes space) { return finished(continued(space, LONG_VALUE)); }

Bytes key_after_long_values(Bytes space) { return finished(continued(space, LONG_VALUE + 1)); }

/* Whether a key gives a column's value back. In some types equal values differ, as 1.0 and 1.00 do. */
static bool is_reversible(const KeyColumn *column) {
    switch (column->type) {
    case BPCHAROID:
    case FLOAT4OID:
    case FLOAT8OID:
    case INTERVALOID:
    case NAMEOID:
    case NUMERICOID: return false;
    default: return column->form >= FORM_EXACT;
    }
}

bool key_has_values(const IndexLayout *layout, int position) {
    return position < layout->column_count && is_reversible(&layout->columns[position]) &&
           (position == 0 || key_has_values(layout, position - 1));
}

typedef struct {
    const uint8 *at;
    const uint8 *end;
    uint8 inversion;
} KeyReader;

static inline uint8 take_byte(KeyReader *key) {
    if (key->at == key->end) elog(ERROR, "a stored key ends inside a value");
    return *key->at++ ^ key->inversion;
}

/* A Datum of a narrower type has the same bits. */
static Datum take_integer(KeyReader *key) {
    int head = take_byte(key);
    uint64 number = head < 0x80 ? PG_UINT64_MAX : 0;
    for (int left = head < 0x80 ? 0x7f - head : head - 0x80; left > 0; left--) number = number << 8 | take_byte(key);
    return Int64GetDatum(number);
}

static Datum take_string(KeyReader *key) {
    text *value = palloc(VARHDRSZ + (key->end - key->at));
    int length = 0;
    for (uint8 byte; (byte = take_byte(key)) != 0 || take_byte(key) == 0xff;) VARDATA(value)[length++] = byte;
    SET_VARSIZE(value, VARHDRSZ + length);
    return PointerGetDatum(value);
}

static Datum take_value(KeyReader *key, Oid type) {
    if (type == TEXTOID || type == BYTEAOID) return take_string(key);
    if (type != UUIDOID) return take_integer(key);
    pg_uuid_t *uuid = palloc_object(pg_uuid_t);
    for (int i = 0; i < UUID_LEN; i++) uuid->data[i] = take_byte(key);
    return UUIDPGetDatum(uuid);
}

static inline KeyReader reader_of(const IndexLayout *layout, Bytes key) {
    return (KeyReader){(const uint8 *)key.data + SPACE_BYTES + layout->is_spread, (const uint8 *)key.data + key.length,
                       0};
}

static void pass_zero(KeyReader *key) {
    const uint8 *zero = memchr(key->at, key->inversion, key->end - key->at);
    key->at = zero ? zero : key->end;
    take_byte(key);
}

/* Passes what precedes a column's value. False: it is null. */
static inline bool enter_column(KeyReader *key, const KeyColumn *column) {
    key->inversion = 0;
    if (take_byte(key) != NOT_NULL) return false;
    key->inversion = column->is_descending ? 0xff : 0;
    if (column->form == FORM_WEIGHED) pass_zero(key);
    return true;
}

void key_decode(const IndexLayout *layout, Bytes key, Datum *values, bool *nulls, int count) {
    KeyReader reader = reader_of(layout, key);
    memset(nulls, true, count);
    for (int i = 0; i < layout->column_count && is_reversible(&layout->columns[i]); i++) {
        nulls[i] = !enter_column(&reader, &layout->columns[i]);
        if (!nulls[i]) values[i] = take_value(&reader, layout->columns[i].type);
    }
}

static void pass_bytes(KeyReader *key, int count) {
    for (int i = 0; i < count; i++) take_byte(key);
}

static void pass_string(KeyReader *key) {
    do pass_zero(key);
    while (take_byte(key) == 0xff);
}

static void pass_numeric(KeyReader *key) {
    int class = take_byte(key);
    if (class != NEGATIVE && class != POSITIVE) return;
    if (class == NEGATIVE) key->inversion ^= 0xff;
    take_integer(key);
    pass_string(key);
}

static void pass_value(KeyReader *key, const KeyColumn *column) {
    Oid type = column->type;
    if (column->form < FORM_EXACT) pass_bytes(key, column->form == FORM_HASH ? sizeof(uint32) : 0);
    else if (type == TEXTOID || type == BYTEAOID || type == BPCHAROID || type == NAMEOID) pass_string(key);
    else if (type == UUIDOID) pass_bytes(key, UUID_LEN);
    else if (type == NUMERICOID) pass_numeric(key);
    else
        for (int left = type == INTERVALOID ? 2 : 1; left > 0; left--) take_integer(key);
}

static KeyReader reader_at(const IndexLayout *layout, Bytes key, int position) {
    KeyReader reader = reader_of(layout, key);
    for (int i = 0; i < position && reader.at < reader.end; i++) {
        if (enter_column(&reader, &layout->columns[i])) pass_value(&reader, &layout->columns[i]);
    }
    return reader;
}

static int offset_in(Bytes key, KeyReader reader) { return (const char *)reader.at - key.data; }

Bytes key_through_value(const IndexLayout *layout, Bytes key, int position) {
    return (Bytes){key.data, offset_in(key, reader_at(layout, key, position + 1))};
}

Bytes key_through_weights(const IndexLayout *layout, Bytes key, int position) {
    if (position == layout->column_count) return key;
    KeyReader reader = reader_at(layout, key, position);
    if (reader.at < reader.end) enter_column(&reader, &layout->columns[position]);
    return (Bytes){key.data, offset_in(key, reader)};
}

Datum key_text_at(const IndexLayout *layout, Bytes key, int position) {
    KeyReader reader = reader_at(layout, key, position);
    return enter_column(&reader, &layout->columns[position]) ? take_string(&reader) : CStringGetTextDatum("");
}

static int compare_texts(const IndexLayout *layout, Bytes left, Bytes right, int position) {
    const KeyColumn *column = &layout->columns[position];
    text *one = DatumGetTextPP(key_text_at(layout, column->is_descending ? right : left, position));
    text *other = DatumGetTextPP(key_text_at(layout, column->is_descending ? left : right, position));
    int order =
        varstr_cmp(VARDATA(one), VARSIZE_ANY_EXHDR(one), VARDATA(other), VARSIZE_ANY_EXHDR(other), column->collation);
    pfree(one);
    pfree(other);
    return order;
}

/* The first different byte decides, unless it lies in a text behind equal weights. */
int key_compare(const IndexLayout *layout, Bytes left, Bytes right) {
    int shorter = Min(left.length, right.length);
    int same = SPACE_BYTES + layout->is_spread;
    while (same < shorter && left.data[same] == right.data[same]) same++;
    if (same == shorter) return 0;
    KeyReader reader = reader_of(layout, left);
    for (int i = 0; i < layout->column_count && offset_in(left, reader) < same; i++) {
        if (!enter_column(&reader, &layout->columns[i]) || offset_in(left, reader) > same) continue;
        pass_value(&reader, &layout->columns[i]);
        if (layout->columns[i].form == FORM_WEIGHED && offset_in(left, reader) > same)
            return compare_texts(layout, left, right, i);
    }
    return (uint8)left.data[same] - (uint8)right.data[same];
}
