/* Finds the centres of a vector index, by k-means on a sample of its rows. */

#pragma once

#include "../format/vector_lists.h"

typedef struct VectorSample VectorSample;

VectorSample *kmeans_begin(const VectorClass *class);

/* Offers a row's vector to the sample. */
void kmeans_add(VectorSample *sample, Datum value);

/* Frees the sample, and returns its centres with empty tallies; or NULL if there are too few vectors. */
Centres *kmeans_finish(VectorSample *sample);
