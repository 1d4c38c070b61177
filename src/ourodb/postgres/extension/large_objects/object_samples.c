/* Lets a method of TABLESAMPLE choose among the stored rows of large objects.
 *
 * A method chooses blocks, in any order, and then rows in each. The store has no blocks, and the method needs their count
 * first. So a first pass reads all rows, divides them into blocks, and remembers the key at which each block begins.
 */

#include "object_samples.h"

#include "../format/rows.h"
#include "object_tuples.h"

#include "access/tsmapi.h"
#include "miscadmin.h"
#include "utils/memutils.h"

enum { BLOCK_ROWS = 64 };

struct ObjectSample {
    Relation catalog;
    ReadView view;
    List *blocks; /* The Span of each. */
    int read_count;
    MemoryContext block_memory;
    BlockNumber block;
    int row_count;
    Pair rows[BLOCK_ROWS];
};

ObjectSample *object_sample_begin(Relation catalog, ReadView view) {
    MemoryContext memory = CurrentMemoryContext;
    ObjectSample *sample = palloc_object(ObjectSample);
    *sample = (ObjectSample){.catalog = catalog, .view = view};
    sample->block_memory = AllocSetContextCreate(memory, "OuroDB sampled block", ALLOCSET_DEFAULT_SIZES);
    Span rest = span_under(space_of(MyDatabaseId, RelationGetRelid(catalog)));
    for (int64 row_count = 0; !span_is_empty(rest);) {
        CHECK_FOR_INTERRUPTS();
        scratch_begin();
        Pair *pairs;
        int count = transaction_scan(view, &rest, false, BATCH_KEYS_MAX, &pairs);
        MemoryContext scratch = MemoryContextSwitchTo(memory);
        rest = span_copy(memory, rest);
        for (int i = 0; i < count; i++) {
            if (row_count++ % BLOCK_ROWS != 0) continue;
            Span *block = palloc_object(Span);
            *block = (Span){bytes_copy(memory, pairs[i].key), rest.end};
            if (sample->blocks) ((Span *)llast(sample->blocks))->end = block->first;
            sample->blocks = lappend(sample->blocks, block);
        }
        MemoryContextSwitchTo(scratch);
        scratch_end();
    }
    return sample;
}

bool object_sample_next_block(ObjectSample *sample, SampleScanState *node) {
    BlockNumber count = list_length(sample->blocks);
    if (count == 0) return false;
    NextSampleBlock_function choose = node->tsmroutine->NextSampleBlock;
    sample->block = choose ? choose(node, count) : (BlockNumber)sample->read_count++;
    if (sample->block >= count) return false;
    MemoryContextReset(sample->block_memory);
    MemoryContext caller = MemoryContextSwitchTo(sample->block_memory);
    Span rest = *(Span *)list_nth(sample->blocks, sample->block);
    for (sample->row_count = 0; sample->row_count < BLOCK_ROWS && !span_is_empty(rest);) {
        CHECK_FOR_INTERRUPTS();
        Pair *pairs;
        int found = transaction_scan(sample->view, &rest, false, BLOCK_ROWS - sample->row_count, &pairs);
        for (int i = 0; i < found; i++) sample->rows[sample->row_count++] = pairs[i];
    }
    MemoryContextSwitchTo(caller);
    return true;
}

bool object_sample_next_row(ObjectSample *sample, SampleScanState *node, TupleTableSlot *slot) {
    OffsetNumber offset = node->tsmroutine->NextSampleTuple(node, sample->block, sample->row_count);
    if (OffsetNumberIsValid(offset)) object_tuple_show(sample->catalog, sample->rows[offset - 1], slot);
    else ExecClearTuple(slot);
    return OffsetNumberIsValid(offset);
}
