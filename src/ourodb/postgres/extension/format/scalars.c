/* The bytes of single values in a key. They sort as the values do, and none is the beginning of another. This is a
 * stored format. All numbers are big-endian.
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
 */

#include "scalars.h"

#include <math.h>

#include "weights.h"

#include "libpq/pqformat.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/numeric.h"
#include "utils/timestamp.h"
#include "utils/uuid.h"

enum { MINUS_INFINITY = 1, NEGATIVE, ZERO, POSITIVE, PLUS_INFINITY, NOT_A_NUMBER };

void scalar_invert_from(StringInfo key, int start) {
    for (int i = start; i < key->len; i++) key->data[i] = ~key->data[i];
}

void scalar_add_integer(StringInfo key, int64 number) {
    int length = 0;
    for (uint64 rest = number < 0 ? ~number : number; rest != 0; rest >>= 8) length++;
    uint64 bytes = pg_hton64(number);
    pq_sendbyte(key, number < 0 ? 0x7f - length : 0x80 + length);
    pq_sendbytes(key, (char *)&bytes + sizeof bytes - length, length);
}

static void add_interval(StringInfo key, const Interval *interval) {
    int64 days = (int64)interval->month * DAYS_PER_MONTH + interval->day + interval->time / USECS_PER_DAY;
    int64 rest_us = interval->time % USECS_PER_DAY;
    scalar_add_integer(key, rest_us < 0 ? days - 1 : days);
    scalar_add_integer(key, rest_us < 0 ? rest_us + USECS_PER_DAY : rest_us);
}

static void add_float(StringInfo key, double number) {
    int64 bits = 0;
    if (isnan(number)) bits = PG_INT64_MAX;
    else if (number != 0) memcpy(&bits, &number, sizeof bits);
    scalar_add_integer(key, bits < 0 ? bits ^ PG_INT64_MAX : bits);
}

void scalar_add_string(StringInfo key, const char *data, int length) {
    for (int i = 0; i < length; i++) {
        appendStringInfoCharMacro(key, data[i]);
        if (data[i] == '\0') pq_sendbyte(key, 0xff);
    }
    pq_sendint16(key, 1);
}

static void add_text(StringInfo key, text *value, bool is_padded) {
    int length = VARSIZE_ANY_EXHDR(value);
    scalar_add_string(key, VARDATA_ANY(value), is_padded ? bpchartruelen(VARDATA_ANY(value), length) : length);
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
    scalar_add_integer(key, point - zeros);
    scalar_add_string(key, digits + zeros, end - zeros);
    if (class == NEGATIVE) scalar_invert_from(key, start);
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

void scalar_add(StringInfo key, Oid type, Datum value) {
    Assert(OidIsValid(key_kind_of(type)));
    if (type == TEXTOID || type == BYTEAOID || type == BPCHAROID)
        add_text(key, DatumGetTextPP(value), type == BPCHAROID);
    else if (type == NAMEOID) scalar_add_string(key, DatumGetCString(value), strlen(DatumGetCString(value)));
    else if (type == UUIDOID) pq_sendbytes(key, DatumGetUUIDP(value)->data, UUID_LEN);
    else if (type == NUMERICOID) add_numeric(key, DatumGetNumeric(value));
    else if (type == FLOAT4OID) add_float(key, DatumGetFloat4(value));
    else if (type == FLOAT8OID) add_float(key, DatumGetFloat8(value));
    else if (type == INTERVALOID) add_interval(key, DatumGetIntervalP(value));
    else scalar_add_integer(key, integer_of(type, value));
}

Bytes scalar_letters(Oid type, Datum value) {
    if (type == NAMEOID) return (Bytes){DatumGetCString(value), strlen(DatumGetCString(value))};
    text *whole = DatumGetTextPP(value);
    int length = VARSIZE_ANY_EXHDR(whole);
    return (Bytes){VARDATA_ANY(whole), type == BPCHAROID ? bpchartruelen(VARDATA_ANY(whole), length) : length};
}

void scalar_add_weights(StringInfo key, const KeyColumn *column, Bytes letters) {
    if (column->has_other_weights)
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("index \"%s\" was built with another version of its collation", get_rel_name(column->index)),
                errhint("Run REINDEX INDEX."));
    Bytes weights = weights_of(letters, column->collation);
    pq_sendbytes(key, weights.data, weights.length);
    pq_sendbyte(key, 0);
    pfree((char *)weights.data);
}

/* A Datum of a narrower type has the same bits. */
Datum scalar_take_integer(KeyReader *key) {
    int head = scalar_take_byte(key);
    uint64 number = head < 0x80 ? PG_UINT64_MAX : 0;
    for (int left = head < 0x80 ? 0x7f - head : head - 0x80; left > 0; left--)
        number = number << 8 | scalar_take_byte(key);
    return Int64GetDatum(number);
}

Datum scalar_take_string(KeyReader *key) {
    text *value = palloc(VARHDRSZ + (key->end - key->at));
    int length = 0;
    for (uint8 byte; (byte = scalar_take_byte(key)) != 0 || scalar_take_byte(key) == 0xff;)
        VARDATA(value)[length++] = byte;
    SET_VARSIZE(value, VARHDRSZ + length);
    return PointerGetDatum(value);
}

Datum scalar_take(KeyReader *key, Oid type) {
    if (type == TEXTOID || type == BYTEAOID) return scalar_take_string(key);
    if (type != UUIDOID) return scalar_take_integer(key);
    pg_uuid_t *uuid = palloc_object(pg_uuid_t);
    for (int i = 0; i < UUID_LEN; i++) uuid->data[i] = scalar_take_byte(key);
    return UUIDPGetDatum(uuid);
}

static void pass_zero(KeyReader *key) {
    const uint8 *zero = memchr(key->at, key->inversion, key->end - key->at);
    key->at = zero ? zero : key->end;
    scalar_take_byte(key);
}

void scalar_pass_bytes(KeyReader *key, int count) {
    for (int i = 0; i < count; i++) scalar_take_byte(key);
}

void scalar_pass_string(KeyReader *key) {
    do pass_zero(key);
    while (scalar_take_byte(key) == 0xff);
}

static void pass_numeric(KeyReader *key) {
    int class = scalar_take_byte(key);
    if (class != NEGATIVE && class != POSITIVE) return;
    uint8 inversion = key->inversion;
    if (class == NEGATIVE) key->inversion ^= 0xff;
    scalar_take_integer(key);
    scalar_pass_string(key);
    key->inversion = inversion;
}

void scalar_pass(KeyReader *key, Oid type) {
    if (type == TEXTOID || type == BYTEAOID || type == BPCHAROID || type == NAMEOID) scalar_pass_string(key);
    else if (type == UUIDOID) scalar_pass_bytes(key, UUID_LEN);
    else if (type == NUMERICOID) pass_numeric(key);
    else
        for (int left = type == INTERVALOID ? 2 : 1; left > 0; left--) scalar_take_integer(key);
}

void scalar_pass_weights(KeyReader *key) { pass_zero(key); }

void scalar_note_unsorted(KeyReader *key, UnsortedKind kind, const uint8 *start) {
    /* This part goes on to the end of the digest, where the reader notes it again. */
    if (key->is_cut) key->cut_part = start;
    else if (key->sought && key->at > key->sought && key->found.kind == UNSORTED_NONE)
        key->found = (Unsorted){kind, start - key->origin, key->at - key->origin, key->position};
}

void scalar_pass_text(KeyReader *key, bool has_weights) {
    if (has_weights) pass_zero(key);
    const uint8 *start = key->at;
    scalar_pass_string(key);
    if (has_weights) scalar_note_unsorted(key, UNSORTED_TEXT, start);
}

void scalar_pass_label(KeyReader *key) {
    const uint8 *start = key->at;
    scalar_take_integer(key);
    scalar_note_unsorted(key, UNSORTED_LABEL, start);
}
