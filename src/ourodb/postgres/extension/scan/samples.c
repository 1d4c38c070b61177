/* Chooses the rows of a TABLESAMPLE.
 *
 * A sampling method chooses pages, and places on them. So each row gets the place that it would have in a heap that was
 * loaded in the order of the keys. That takes a scan of all rows, which the store's own blocks avoid. But compactions
 * move these, so they can't serve REPEATABLE.
 */

#include "samples.h"

#include "../transaction/row_counts.h"

#include "access/tsmapi.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "optimizer/optimizer.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

static void refuse_size(void) {
    ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("the table is too large for TABLESAMPLE"),
            errhint("Use WHERE random() < a fraction."));
}

static TableSampleClause *clause_of(SampleScanState *node) { return ((SampleScan *)node->ss.ps.plan)->tablesample; }

static bool is_of_extension(SampleScanState *node) {
    return clause_of(node)->tsmhandler >= FirstNormalObjectId && node->tsmroutine->NextSampleBlock;
}

static SampleBasis basis_of(SampleScanState *node, Relation table) {
    double rows = row_counts_estimate(table);
    bool is_fixed = !clause_of(node)->repeatable && !contain_volatile_functions((Node *)clause_of(node)->args);
    return (SampleBasis){
        {node->ss.ps.state->es_query_cxt, NIL}, is_fixed && rows >= TABLESAMPLE_ROWS_MIN && blocks_cover(table), rows};
}

/* The method has checked its argument, but keeps it to itself. */
static Datum argument_of(SampleScanState *node) {
    return ExecEvalExprSwitchContext(linitial(node->args), node->ss.ps.ps_ExprContext, &(bool){false});
}

static int count_rows(const Cursor *cursor, Search search) {
    Cursor *counter = cursor_open(cursor->table);
    counter->plan.expected_rows = PAGE_ROWS_MAX;
    cursor_start(counter, cursor->view, search, false);
    int count = 0;
    while (cursor_step(counter, ForwardScanDirection)) {
        if (++count == PG_INT32_MAX) refuse_size();
    }
    cursor_close(counter);
    return count;
}

static Search all_sampled_blocks(BlockAnswers *answers, const Cursor *cursor, double fraction, uint32 seed) {
    pg_prng_state random;
    pg_prng_seed(&random, seed);
    MemoryContext caller = MemoryContextSwitchTo(cursor->search_memory);
    StringInfo spans = makeStringInfo();
    for (Span rest = *cursor->search.spans; !span_is_empty(rest);) {
        Search some = blocks_sample_again(answers, &rest, fraction, &random).search;
        appendBinaryStringInfo(spans, some.spans, some.count * sizeof(Span));
    }
    MemoryContextSwitchTo(caller);
    return (Search){.spans = (Span *)spans->data, .count = spans->len / sizeof(Span)};
}

/* Counts the rows among which an extension's method chooses. SYSTEM_ROWS needs only blocks with enough of them. */
static int count_candidates(SampleBasis *basis, SampleScanState *node, Cursor *cursor) {
    bool takes_rows = strcmp(get_func_name(clause_of(node)->tsmhandler), "system_rows") == 0;
    if (!takes_rows || !basis->has_blocks) return count_rows(cursor, cursor->search);
    double wanted = DatumGetInt64(argument_of(node));
    double fraction = (2 * wanted + TABLESAMPLE_SPARE_ROWS) / basis->rows;
    for (; 100 * fraction <= TABLESAMPLE_PERCENT_MAX; fraction *= 4) {
        Search blocks = all_sampled_blocks(&basis->answers, cursor, fraction, node->seed);
        int count = count_rows(cursor, blocks);
        if (count < wanted) continue;
        cursor->search = blocks;
        return count;
    }
    return count_rows(cursor, cursor->search);
}

/* An extension's method chooses pages in any order, and may end once `donetuples` are enough. */
static void choose_rows(Sample *sample, SampleScanState *node, Cursor *cursor) {
    int count = count_candidates(&sample->basis, node, cursor);
    for (BlockNumber page; count > 0 && BlockNumberIsValid(page = node->tsmroutine->NextSampleBlock(node, count));) {
        CHECK_FOR_INTERRUPTS();
        for (; node->tsmroutine->NextSampleTuple(node, page, FirstOffsetNumber); node->donetuples++) {
            MemoryContext caller = MemoryContextSwitchTo(cursor->search_memory);
            sample->chosen_rows = bms_add_member(sample->chosen_rows, page);
            MemoryContextSwitchTo(caller);
        }
    }
}

void sample_begin(Sample *sample, SampleScanState *node, Cursor *cursor) {
    if (!sample->basis.answers.memory) sample->basis = basis_of(node, cursor->table);
    if (is_of_extension(node)) choose_rows(sample, node, cursor);
    if (clause_of(node)->tsmhandler != F_SYSTEM || !sample->basis.has_blocks) return;
    double percent = DatumGetFloat4(argument_of(node));
    if (percent > TABLESAMPLE_PERCENT_MAX) return;
    *sample = (Sample){sample->basis, .is_of_blocks = true, .fraction = percent / 100, .rest = *cursor->search.spans};
    pg_prng_seed(&sample->random, node->seed);
    cursor->search.count = 0;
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

static bool includes(Sample *sample, SampleScanState *node, Row row) {
    if (sample->is_of_blocks) return block_sample_keeps_row(&sample->blocks, &sample->random);
    if (is_of_extension(node)) return bms_is_member(sample->page_count++, sample->chosen_rows);
    int bytes = MAXALIGN(row_tuple(row.value).length) + sizeof(ItemIdData);
    if (bytes > sample->free_bytes) begin_page(sample, node);
    sample->free_bytes -= bytes;
    Assert(sample->row_count < MaxHeapTuplesPerPage);
    return sample->is_chosen[sample->row_count++];
}

/* A query's moment lies in its snapshot, so the view outlasts the search. */
static void search_next_blocks(Sample *sample, Cursor *cursor) {
    ReadView view = cursor->view;
    scratch_begin();
    Span rest = span_copy(CurrentMemoryContext, sample->rest);
    cursor_reset(cursor);
    MemoryContext caller = MemoryContextSwitchTo(cursor->search_memory);
    sample->rest = span_copy(cursor->search_memory, rest);
    sample->blocks = blocks_sample_again(&sample->basis.answers, &sample->rest, sample->fraction, &sample->random);
    cursor_start(cursor, view, sample->blocks.search, false);
    MemoryContextSwitchTo(caller);
    scratch_end();
}

bool sample_step(Sample *sample, SampleScanState *node, Cursor *cursor) {
    for (;; search_next_blocks(sample, cursor)) {
        while (cursor_step(cursor, ForwardScanDirection)) {
            if (includes(sample, node, *cursor->current)) return true;
        }
        if (!sample->is_of_blocks || span_is_empty(sample->rest)) return false;
    }
}
