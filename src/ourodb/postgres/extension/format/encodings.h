/* Which bytes stand for the values of a B-tree's column, for the types that scalars.c lacks.
 *
 * An *encoding* is a chain of up to four of the numbers below, with the first in its lowest byte. Each container is
 * followed by its element, as in "array, range, int4". Descriptors store it, so a key is read without the catalog.
 */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

typedef uint32 Encoding;

typedef enum {
    ENCODE_NOTHING = 0,
    ENCODE_BOOL = 1,
    ENCODE_CHAR = 2,
    ENCODE_INT2 = 3,
    ENCODE_INT4 = 4,
    ENCODE_INT8 = 5,
    ENCODE_OID = 6,
    ENCODE_FLOAT4 = 7,
    ENCODE_FLOAT8 = 8,
    ENCODE_INTERVAL = 9,
    ENCODE_UUID = 10,
    ENCODE_UINT8 = 11,
    ENCODE_TID = 12,
    ENCODE_TIMETZ = 13,
    ENCODE_MACADDR = 14,
    ENCODE_MACADDR8 = 15,
    ENCODE_INET = 16, /* The values of all up to here are short. */
    ENCODE_NUMERIC = 17,
    ENCODE_BYTEA = 18,
    ENCODE_BITS = 19,
    ENCODE_OIDVECTOR = 20,
    ENCODE_LTREE = 21,
    ENCODE_ENUM = 22,
    ENCODE_TEXT = 23, /* These five have texts. */
    ENCODE_BPCHAR = 24,
    ENCODE_NAME = 25,
    ENCODE_CITEXT = 26,
    ENCODE_JSONB = 27,
    ENCODE_ARRAY = 28, /* These three are containers. */
    ENCODE_RANGE = 29,
    ENCODE_MULTIRANGE = 30,
} EncodingStep;

static inline EncodingStep encoding_first(Encoding encoding) { return encoding & PG_UINT8_MAX; }

static inline Encoding encoding_of_element(Encoding container) { return container >> BITS_PER_BYTE; }

/* What the innermost container holds; or the encoding itself, if it has no container. */
EncodingStep encoding_innermost(Encoding encoding);

/* Whether this release can read an encoding. */
bool encoding_is_known(Encoding encoding);

/* The encoding of a B-tree's column whose values are of this type; 0 if it has none. */
Encoding encoding_of_column(Relation index, int position, Oid type);

/* The collation by which a column with this encoding sorts its texts; InvalidOid if it has none, or sorts by bytes. */
Oid encoding_collation(Encoding encoding, Relation index, int position);
