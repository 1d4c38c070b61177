/* Strings of bytes: the keys and values of the store. New ones lie in the current memory context. */

#pragma once

#include "postgres.h"

#include "bounds.h"
#include "protocol.h"

#include "common/int.h"
#include "port/pg_bswap.h"

typedef struct {
    const char *data; /* NULL: there is no value. */
    int length;
} Bytes;

typedef struct {
    Bytes key;
    Bytes value;
} Pair;

/* The keys from `first` on and before `end`. */
typedef struct {
    Bytes first;
    Bytes end;
} Span;

#define NO_BYTES ((Bytes){NULL, 0})

static inline uint64 bytes_word(Bytes bytes, int offset) {
    uint64 word;
    memcpy(&word, bytes.data + offset, sizeof word);
    return pg_ntoh64(word);
}

/* Compares by words, which for most keys is faster than memcmp. The last word may overlap the one before. */
static inline int bytes_compare(Bytes left, Bytes right) {
    if (left.length < (int)sizeof(uint64) || right.length < (int)sizeof(uint64)) {
        int order = memcmp(left.data, right.data, Min(left.length, right.length));
        return order ? order : left.length - right.length;
    }
    int last = Min(left.length, right.length) - (int)sizeof(uint64);
    int at = 0;
    while (at < last && bytes_word(left, at) == bytes_word(right, at)) at += sizeof(uint64);
    at = Min(at, last);
    int order = pg_cmp_u64(bytes_word(left, at), bytes_word(right, at));
    return order ? order : left.length - right.length;
}

static inline bool bytes_equal(Bytes left, Bytes right) {
    if (!left.data || !right.data) return left.length == right.length;
    return left.length == right.length && bytes_compare(left, right) == 0;
}

static inline Bytes bytes_from(Bytes bytes, int offset) {
    Assert(0 <= offset && offset <= bytes.length);
    return (Bytes){bytes.data + offset, bytes.length - offset};
}

/* Checks a stored value's length before it is read as a structure of this size. */
static inline void bytes_require(Bytes value, int length, const char *what) {
    if (value.length < length) elog(ERROR, "a stored %s has %d bytes, and needs %d", what, value.length, length);
}

/* Returns a copy that is aligned for any type. */
static inline Bytes bytes_copy(MemoryContext context, Bytes bytes) {
    if (!bytes.data) return bytes;
    return (Bytes){memcpy(MemoryContextAlloc(context, bytes.length), bytes.data, bytes.length), bytes.length};
}

static inline Bytes bytes_join(Bytes head, Bytes tail) {
    char *joined = palloc(head.length + tail.length);
    memcpy(joined, head.data, head.length);
    memcpy(joined + head.length, tail.data, tail.length);
    return (Bytes){joined, head.length + tail.length};
}

/* The prefix of a *space*: the keys of one table or index, by its database and the number of its file. */
static inline Bytes space_of(Oid database, Oid number) {
    uint32 both[] = {pg_hton32(database), pg_hton32(number)};
    return bytes_copy(CurrentMemoryContext, (Bytes){(char *)both, SPACE_BYTES});
}

/* The keys that begin with a prefix, which has a byte below 255. */
static inline Span span_under(Bytes prefix) {
    Assert(prefix.length > 0);
    int length = prefix.length;
    while ((uint8)prefix.data[length - 1] == PG_UINT8_MAX) length--;
    Assert(length > 0);
    uint8 *end = memcpy(palloc(length), prefix.data, length);
    end[length - 1]++;
    return (Span){prefix, {(char *)end, length}};
}

static inline bool span_is_empty(Span span) { return bytes_compare(span.first, span.end) >= 0; }

static inline bool span_has(Span span, Bytes key) {
    return bytes_compare(span.first, key) <= 0 && bytes_compare(key, span.end) < 0;
}

static inline Span span_copy(MemoryContext context, Span span) {
    return (Span){bytes_copy(context, span.first), bytes_copy(context, span.end)};
}

enum { STEM_BYTES = 32 };

/* The first bytes of a key, filled up with zeros. Stems sort as their keys do. */
typedef struct {
    char bytes[STEM_BYTES];
} Stem;

static inline Stem stem_of(Bytes key, int filler) {
    Stem stem;
    memcpy(memset(stem.bytes, filler, STEM_BYTES), key.data, Min(key.length, STEM_BYTES));
    return stem;
}

static inline int compare_stems(const void *left, const void *right) {
    return bytes_compare((Bytes){left, STEM_BYTES}, (Bytes){right, STEM_BYTES});
}
