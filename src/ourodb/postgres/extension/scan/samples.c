/* Chooses the rows of a TABLESAMPLE.
 *
 * A sampling method chooses pages, and places on them. So each row gets the place that it would have in a heap that was
 * loaded in the order of the keys.
 */

#include "samples.h"

#include "access/tsmapi.h"
#include "miscadmin.h"

static void refuse_size(void) {
    ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("the table is too large for TABLESAMPLE"),
            errhint("Use WHERE random() < a fraction."));
}

static bool is_of_extension(SampleScanState *node) {
    Oid handler = ((SampleScan *)node->ss.ps.plan)->tablesample->tsmhandler;
    return handler >= FirstNormalObjectId && node->tsmroutine->NextSampleBlock;
}

/* Such a method chooses pages in any order, and may end once `donetuples` are enough. */
void sample_begin(Sample *sample, SampleScanState *node, const Cursor *cursor) {
    if (!is_of_extension(node)) return;
    Cursor *counter = cursor_over(cursor->table, relation_space(cursor->table));
    counter->view = cursor->view;
    int count = 0;
    while (cursor_step(counter, ForwardScanDirection)) {
        if (++count == PG_INT32_MAX) refuse_size();
    }
    cursor_close(counter);
    for (BlockNumber page; count > 0 && BlockNumberIsValid(page = node->tsmroutine->NextSampleBlock(node, count));) {
        CHECK_FOR_INTERRUPTS();
        for (; node->tsmroutine->NextSampleTuple(node, page, FirstOffsetNumber); node->donetuples++) {
            MemoryContext caller = MemoryContextSwitchTo(cursor->search_memory);
            sample->chosen_rows = bms_add_member(sample->chosen_rows, page);
            MemoryContextSwitchTo(caller);
        }
    }
}

/* The count of pages is unknown until the scan ends. A method that has run out begins again, with the same choices. */
static bool chooses_page(Sample *sample, SampleScanState *node, BlockNumber page) {
    NextSampleBlock_function choose = node->tsmroutine->NextSampleBlock;
    if (!choose) return true;
    while (sample->chosen_page < page || sample->offered_count <= page) {
        if (sample->offered_count <= page) sample->offered_count = Min(2 * (uint64)page + 1, InvalidBlockNumber);
        sample->chosen_page = choose(node, sample->offered_count);
    }
    return sample->chosen_page == page;
}

static void begin_page(Sample *sample, SampleScanState *node) {
    BlockNumber page = sample->page_count++;
    if (page == InvalidBlockNumber) refuse_size();
    int spare_bytes = RelationGetTargetPageFreeSpace(node->ss.ss_currentRelation, HEAP_DEFAULT_FILLFACTOR);
    sample->free_bytes = BLCKSZ - SizeOfPageHeaderData - spare_bytes;
    sample->row_count = 0;
    memset(sample->is_chosen, false, sizeof sample->is_chosen);
    if (!chooses_page(sample, node, page)) return;
    for (OffsetNumber place; (place = node->tsmroutine->NextSampleTuple(node, page, MaxHeapTuplesPerPage));)
        sample->is_chosen[place - FirstOffsetNumber] = true;
}

bool sample_includes(Sample *sample, SampleScanState *node, Row row) {
    if (is_of_extension(node)) return bms_is_member(sample->page_count++, sample->chosen_rows);
    int bytes = MAXALIGN(row_tuple(row.value).length) + sizeof(ItemIdData);
    if (bytes > sample->free_bytes) begin_page(sample, node);
    sample->free_bytes -= bytes;
    Assert(sample->row_count < MaxHeapTuplesPerPage);
    return sample->is_chosen[sample->row_count++];
}
