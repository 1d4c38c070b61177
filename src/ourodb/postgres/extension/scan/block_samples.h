/* Samples a table by the blocks of its replicas' data files (storage/engine/block_samples.py).
 *
 * A block is only a span of keys. Its rows are read as any others, so a sample never shows a wrong row.
 */

#pragma once

#include "search.h"

#include "common/pg_prng.h"

/* Estimates how many blocks a table's rows take. Ranges whose replicas can't tell count as empty. */
double blocks_count(Relation table);

typedef struct {
    Search search;
    double row_fraction; /* The share of these spans' rows that the caller keeps. It is 1 unless blocks are unknown. */
} BlockSample;

/* Chooses each block in the first part of a span with a probability, and shrinks the span. There may be none. */
BlockSample blocks_sample(Span *rest, double fraction, pg_prng_state *random);

/* The answers that a scan has got. Compactions move the blocks, so a rescan that asked again could get other rows. */
typedef struct {
    MemoryContext memory;
    List *answers;
} BlockAnswers;

/* Like blocks_sample, but the same question gets the same answer, which lasts as long as `answers`. */
BlockSample blocks_sample_again(BlockAnswers *answers, Span *rest, double fraction, pg_prng_state *random);

bool block_sample_keeps_row(const BlockSample *sample, pg_prng_state *random);

/* Whether the store's blocks say enough about a table: the transaction has written at most a small part of it. */
bool blocks_cover(Relation table);
