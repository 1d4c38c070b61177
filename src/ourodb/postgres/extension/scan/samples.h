/* TABLESAMPLE. SYSTEM and SYSTEM_ROWS read some blocks of a large table. All others choose among all rows. */

#pragma once

#include "block_samples.h"
#include "cursor.h"

#include "access/htup_details.h"
#include "nodes/execnodes.h"

/* What the first scan has found out about the table. A rescan must choose the same rows, so it goes by this too. */
typedef struct {
    BlockAnswers answers;
    bool has_blocks; /* The table is large enough for a sample of blocks, and they cover it. */
    double rows;
} SampleBasis;

/* The state of a sampling scan. But for the basis, it is all zero before the first row of each scan. */
typedef struct {
    SampleBasis basis;
    BlockNumber page_count; /* The last of these pages is being filled. */
    int row_count;          /* The rows on the last page. */
    int free_bytes;
    bool is_chosen[MaxHeapTuplesPerPage];
    BlockNumber offered_count; /* The method chooses among so many pages. */
    BlockNumber chosen_page;   /* Its latest choice, or InvalidBlockNumber after the last. */
    Bitmapset *chosen_rows;    /* By an extension's method, for which each row is a page. */
    bool is_of_blocks;         /* The store chooses the blocks of a SYSTEM sample, and the fields above are unused. */
    double fraction;
    BlockSample blocks;
    Span rest;
    pg_prng_state random; /* It starts from the node's seed, so that a rescan repeats its choices. */
} Sample;

/* Begins a sample. An extension's method must know the table's size, so this counts the cursor's rows. */
void sample_begin(Sample *sample, SampleScanState *node, Cursor *cursor);

/* Moves the cursor to the sample's next row. False after the last. */
bool sample_step(Sample *sample, SampleScanState *node, Cursor *cursor);
