/* A sampling method chooses pages, and places on them. So each row gets the place that it would have in a heap that was
 * loaded in the order of the keys.
 */

#include "samples.h"

#include "access/tsmapi.h"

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
    if (page == InvalidBlockNumber)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("the table is too large for TABLESAMPLE"),
                errhint("Use WHERE random() < a fraction."));
    int spare_bytes = RelationGetTargetPageFreeSpace(node->ss.ss_currentRelation, HEAP_DEFAULT_FILLFACTOR);
    sample->free_bytes = BLCKSZ - SizeOfPageHeaderData - spare_bytes;
    sample->row_count = 0;
    memset(sample->is_chosen, false, sizeof sample->is_chosen);
    if (!chooses_page(sample, node, page)) return;
    for (OffsetNumber place; (place = node->tsmroutine->NextSampleTuple(node, page, MaxHeapTuplesPerPage));)
        sample->is_chosen[place - FirstOffsetNumber] = true;
}

bool sample_includes(Sample *sample, SampleScanState *node, Row row) {
    int bytes = MAXALIGN(row.value.length - sizeof(RowHead)) + sizeof(ItemIdData);
    if (bytes > sample->free_bytes) begin_page(sample, node);
    sample->free_bytes -= bytes;
    return sample->is_chosen[sample->row_count++];
}
