/* The keys of a long value (rows.h). This is a stored format.
 *
 * A value lies under the key of its id, or from format 4 of the data on in *chunks*, as in TOAST. A chunk's key is that
 * of the id, then its number as a big-endian u32. All chunks but the last have the size that the LongValue names.
 *
 * These functions take a value under one key for a single chunk.
 */

#pragma once

#include "rows.h"

static inline int chunk_bytes(LongValue value) {
    return value.chunk_units > 0 ? value.chunk_units * CHUNK_UNIT_BYTES : (int)value.bytes;
}

/* Counts the chunks that begin before an offset in the value. */
static inline int chunks_before(LongValue value, int offset) {
    return offset > 0 ? 1 + (offset - 1) / chunk_bytes(value) : 0;
}

static inline int chunk_count(LongValue value) { return chunks_before(value, value.bytes); }

static inline int chunk_offset(LongValue value, int number) { return number * chunk_bytes(value); }

static inline int chunk_length(LongValue value, int number) {
    return Min(chunk_bytes(value), (int)value.bytes - chunk_offset(value, number));
}

Bytes chunk_key(Bytes space, LongValue value, int number);

/* About the bytes that a replica handles for a write. To delete a chunk, it copies the chunk to the history. */
int chunk_weight(Pair write);
