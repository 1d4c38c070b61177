/* pgvector's types and operator classes, as far as stored indexes support them. */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

typedef enum { METRIC_NONE, METRIC_L2, METRIC_INNER_PRODUCT, METRIC_COSINE } Metric;

/* Vectors in memory are padded with zeros to a multiple of this, so that compilers vectorize the loops over them. */
enum { VECTOR_LANES = 16 };

typedef struct {
    Metric metric;
    bool is_half; /* The type is halfvec. */
    bool is_ivfflat;
    int dimensions;
    int width; /* The dimensions with their padding. */
} VectorClass;

typedef enum { METHOD_OTHER, METHOD_HNSW, METHOD_IVFFLAT } VectorMethod;

VectorMethod vector_method_of(Relation index);

/* Returns the option `lists` of an ivfflat index. */
int ivfflat_lists_of(Relation index);

/* Describes an hnsw or ivfflat index. Any other index has METRIC_NONE, and so has one that we can't search. */
VectorClass vector_class_of(Relation index);

/* Returns a value's coordinates, scaled to length 1 for the cosine. NULL if it has no distance from the index's
 * vectors: it has other dimensions, or is zero under the cosine.
 */
float *vector_read(const VectorClass *class, Datum value);

void vector_subtract(float *restrict from, const float *restrict other, int width);
float vector_dot(const float *left, const float *right, int width);
