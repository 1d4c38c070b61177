/* A *code* compresses a vector to about one bit a dimension, from which a search estimates its distance. */

#pragma once

#include "../base/bytes.h"
#include "vectors.h"

int code_bytes(const VectorClass *class);

Bytes code_of_vector(const VectorClass *class, const float *vector, const float *centre);

/* Returns a number that is about proportional to the distance between a code's vector and its centre. */
float code_spread(const char *code);

/* A query, prepared for comparisons with many codes. */
typedef struct {
    int sign_bytes;
    float (*sums)[256]; /* For each byte of signs and each of its values, the signed sum of eight coordinates. */
} CodeQuery;

CodeQuery code_query_of(const VectorClass *class, const float *query);

/* Estimates by how much a vector's score exceeds its centre's. A score is |x - q|², or -2<x, q> for the inner product. */
float code_estimate(const CodeQuery *query, const char *code);
