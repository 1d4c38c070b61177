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
    Metric metric;
    int sign_bytes;
    float (*sums)[256]; /* For each byte of signs and each of its values, the signed sum of eight coordinates. */
} CodeQuery;

CodeQuery code_query_of(const VectorClass *class, const float *query);

/* How far a centre is from the query. A *score* is |x - q|², or -2<x, q> for the inner product. */
typedef struct {
    float score;
    float distance; /* |c - q|, under any metric. */
} CentreScore;

/* Returns a number that the score of a code's vector exceeds, with a probability of about 97 %. */
double code_lower_bound(const CodeQuery *query, const char *code, CentreScore centre);
