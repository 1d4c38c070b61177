/* The keys of an hnsw or ivfflat index, which is an inverted file: each vector is in the *list* of its nearest
 * *centre*. This is a stored format. Numbers in keys are big-endian, and those in values have the machine's order.
 *
 *   index's space | 01 | u32 0                                    ->   CentresHead
 *   index's space | 01 | u32 n, from 1                            ->   piece n of the body: origin | tallies | points
 *   index's space | 02 | u16 list | row's key without its space   ->   the same key | code (vector_codes.c)
 *
 * The build writes the centres, and they never change. An *untrained* index has none. No query uses it, and its
 * entries, which are all in list 0 with codes of zeros, only tell the trainer when there are enough vectors. As in
 * pgvector, a null has no entry, nor has a zero vector under the cosine.
 */

#pragma once

#include "layouts.h"

enum { TRAINED_VECTORS_MIN = 2000, CENTRES_MAX = 4096, CENTRES_PIECE_BYTES = 64 << 10 };

typedef struct {
    uint64 id; /* A random number, by which a backend knows the centres that it has read before. */
    double vector_count;
    double step;         /* The spacing of the grid. */
    double usual_length; /* The median length of the vectors. */
    int64 count;         /* 0 in an untrained index. */
} CentresHead;

/* What a list holds: its entries, and the sum of their code_spread. */
typedef struct {
    double count;
    double spread;
} ListTally;

/* The centres lie on a grid of integers, so that all machines find the same one for a vector. */
typedef struct Centres {
    CentresHead head;
    VectorClass class;
    Bytes body; /* The memory of the next three. */
    float *origin;
    ListTally *tallies; /* The lists as the build left them. */
    int16 *points;
    double *lengths; /* The length of each centre in the vectors' own units. A search's backend computes them. */
} Centres;

/* Takes centres_of, which reads the store and so lies in a higher layer. */
void vector_lists_init(const Centres *(*read)(IndexLayout *));

/* Allocates centres whose body is all zeros. */
Centres *centres_create(const VectorClass *class, CentresHead head);

Bytes centres_key(Bytes space, uint32 piece);
bool key_is_of_centres(Bytes key);

/* The largest coordinate on the grid, at which a squared distance still fits 31 bits. */
int grid_limit(const VectorClass *class);

/* Rounds a vector to the grid. */
void grid_round(const Centres *centres, const float *vector, int16 *point);

/* Converts a vector to the grid's coordinates in place, without rounding. */
void grid_convert(const Centres *centres, float *vector);

int centres_nearest(const Centres *centres, const int16 *point);
void centres_get(const Centres *centres, int list, float *centre);

Span list_span(Bytes space, int list);
int list_of_entry(Pair entry);
void list_tally_add(ListTally *tally, const IndexLayout *layout, Pair entry);

static inline const char *code_of_entry(const IndexLayout *layout, Pair entry) {
    bytes_require(entry.value, layout->payload_bytes, "entry");
    return entry.value.data + entry.value.length - layout->payload_bytes;
}

/* Returns the entry of a row, as entry_of_values does. */
Pair vector_entry(IndexLayout *layout, Datum value, bool is_null, Bytes row_key);
