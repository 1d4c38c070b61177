/* Gives ANALYZE the rows from which it draws its sample, and VACUUM the number of rows.
 *
 * ANALYZE chooses pages, and scales the rows that it finds there by the share of these pages. We take all of its pages
 * at once, choose blocks of the store in their place, and weigh each row such that the scaling comes out right.
 */

#include "analyze.h"

#include <math.h>

#include "../scan/block_samples.h"
#include "../servers/table_counters.h"
#include "methods.h"
#include "sizes.h"

#include "access/multixact.h"
#include "commands/vacuum.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

typedef struct Analysis {
    Cursor *cursor;
    double fraction;   /* The share of the rows that is read. With 1 the cursor reads them. */
    double page_share; /* The share of the table's pages that ANALYZE has chosen. */
    int64 row_count;
    Span rest;          /* What has yet to be divided into blocks. */
    BlockSample blocks; /* The chosen blocks that have yet to be read. */
    Scanned page;       /* The rows that have yet to be returned. */
    Moment moment;
} Analysis;

/* Returns the committed rows by the counts of all servers, or ROWS_UNKNOWN. */
static int64 known_rows(Relation table) {
    RowCounts counts = table_counters_rows(RelationGetRelid(table));
    return counts.counted_at && counts.counted_rows != ROWS_UNKNOWN ? row_counts_live(counts) : ROWS_UNKNOWN;
}

/* Where most keys are deleted, as in a queue, it takes more blocks to find enough rows. */
static double fraction_for(Relation table, double wanted_rows) {
    double blocks = blocks_cover(table) ? blocks_count(table) : 0;
    if (blocks <= wanted_rows) return 1;
    double wanted_blocks = Max(wanted_rows / SAMPLE_ROWS_PER_BLOCK, SAMPLE_BLOCKS_MIN);
    double rows = known_rows(table);
    double fraction = Max(wanted_blocks / blocks, rows == ROWS_UNKNOWN ? 0 : 2 * wanted_rows / Max(rows, 1));
    return Min(fraction, 1);
}

static Analysis *begin_analysis(Cursor *cursor, double fraction) {
    MemoryContext caller = MemoryContextSwitchTo(cursor->memory);
    Search all = search_under(relation_space(cursor->table));
    Analysis *analysis = palloc_object(Analysis);
    *analysis = (Analysis){.cursor = cursor, .fraction = fraction, .rest = *all.spans};
    cursor_start(cursor, view_newest(), all, false);
    if (fraction < 1) cursor->view.moment = &analysis->moment;
    MemoryContextSwitchTo(caller);
    return analysis;
}

/* ANALYZE reads the newest rows, but only a moment keeps long values. From the first of them on, each page has one. */
static const Row *next_of_all(Analysis *analysis) {
    Cursor *cursor = analysis->cursor;
    bool has_moment = cursor->view.moment == &analysis->moment;
    if (has_moment && cursor->position == cursor->count) analysis->moment = MOMENT_NEW;
    const Row *row = cursor_step(cursor, ForwardScanDirection);
    if (!row || has_moment || row_long_count(row->value) == 0) return row;
    cursor->view.moment = &analysis->moment;
    cursor_step(cursor, BackwardScanDirection);
    return cursor_step(cursor, ForwardScanDirection);
}

static void choose_blocks(Analysis *analysis) {
    MemoryContextReset(analysis->cursor->search_memory);
    MemoryContext caller = MemoryContextSwitchTo(analysis->cursor->search_memory);
    analysis->blocks = blocks_sample(&analysis->rest, analysis->fraction, &pg_global_prng_state);
    analysis->rest.first = bytes_copy(analysis->cursor->memory, analysis->rest.first);
    MemoryContextSwitchTo(caller);
}

/* Reads many blocks in one request, past the cache, whose rows a sample shouldn't replace. */
static void read_blocks(Analysis *analysis) {
    Cursor *cursor = analysis->cursor;
    Search *left = &analysis->blocks.search;
    vacuum_delay_point(true);
    MemoryContextReset(cursor->page_memory);
    MemoryContext caller = MemoryContextSwitchTo(cursor->page_memory);
    analysis->moment = MOMENT_NEW;
    Scanned page = analysis->page = gateway_scan_spans(CONNECTION_MAIN, &analysis->moment, left->spans,
                                                       Min(left->count, SAMPLE_SPANS_MAX), false, PAGE_ROWS_MAX);
    cursor_expect(cursor, (Rows){page.pairs, page.count});
    for (; left->count > 0 && bytes_compare(left->spans->end, page.reached) <= 0; left->count--) left->spans++;
    if (left->count > 0 && span_has(*left->spans, page.reached))
        left->spans->first = bytes_copy(cursor->search_memory, page.reached);
    MemoryContextSwitchTo(caller);
}

static const Row *next_of_blocks(Analysis *analysis) {
    for (;;) {
        if (analysis->page.count > 0) {
            analysis->page.count--;
            const Row *row = analysis->page.pairs++;
            if (block_sample_keeps_row(&analysis->blocks, &pg_global_prng_state)) return row;
        } else if (analysis->blocks.search.count > 0) {
            read_blocks(analysis);
        } else if (!span_is_empty(analysis->rest)) {
            choose_blocks(analysis);
        } else {
            return NULL;
        }
    }
}

static const Row *next_row(Analysis *analysis) {
    const Row *row = analysis->fraction < 1 ? next_of_blocks(analysis) : next_of_all(analysis);
    analysis->row_count += row != NULL;
    return row;
}

/* Blocks lack the transaction's own rows. */
static double total_rows(const Analysis *analysis) {
    if (analysis->fraction == 1) return analysis->row_count;
    double rows =
        rint(analysis->row_count / analysis->fraction) + row_counts_of_transaction(analysis->cursor->table).added;
    return Max(rows, analysis->row_count);
}

/* ANALYZE chooses as many pages as it wants rows, or else all. */
bool analyze_next_block(TableScanDesc scan, ReadStream *pages) {
    BufferAccessStrategy strategy;
    double count = 0;
    while (BlockNumberIsValid(read_stream_next_block(pages, &strategy))) count++;
    if (count == 0) return false;
    double share = count / size_note_analysis(scan->rs_rd);
    TableScan *own = (TableScan *)scan;
    own->analysis = begin_analysis(own->cursor, share < 1 ? fraction_for(scan->rs_rd, count) : 1);
    own->analysis->page_share = share;
    return true;
}

bool analyze_next_row(TableScanDesc scan, TransactionId oldest, double *live, double *dead, TupleTableSlot *slot) {
    Analysis *analysis = ((TableScan *)scan)->analysis;
    const Row *row = next_row(analysis);
    if (!row) {
        *live = total_rows(analysis) * analysis->page_share;
        /* Without this lock, the table is only sampled for its parent's statistics. */
        if (CheckRelationLockedByMe(scan->rs_rd, ShareUpdateExclusiveLock, false))
            row_counts_note_recount(scan->rs_rd, total_rows(analysis));
        return false;
    }
    /* ANALYZE sorts its sample by ctid, for the columns' correlation. */
    ItemPointerData ctid;
    ItemPointerSet(&ctid, analysis->row_count / MaxOffsetNumber, 1 + analysis->row_count % MaxOffsetNumber);
    row_show(RelationGetRelid(scan->rs_rd), row->value, &ctid, slot);
    return true;
}

/* A table without a recount is read: one from an older release or a template, or whose statistics were reset.
 * So is one that seems empty, since a crash may have lost the count of its load.
 */
static double count_rows(Relation table) {
    double rows = known_rows(table);
    if (rows > 0) return rows;
    Analysis *analysis = begin_analysis(cursor_open(table), fraction_for(table, VACUUM_SAMPLE_ROWS));
    while (next_row(analysis)) continue;
    rows = total_rows(analysis);
    cursor_close(analysis->cursor);
    if (rows > 0) row_counts_note_vacuum(table, rows);
    return rows;
}

static BlockNumber pages_for(Relation table, double rows) {
    if (table->rd_rel->reltuples <= 0 || table->rd_rel->relpages <= 1) return size_in_pages(table);
    double pages = rint(rows * table->rd_rel->relpages / table->rd_rel->reltuples);
    return Min(Max(pages, 1), PG_INT32_MAX);
}

/* The report satisfies autovacuum. */
void vacuum_table(Relation table, VacuumParams *parameters, BufferAccessStrategy strategy) {
    TimestampTz start = GetCurrentTimestamp();
    if (!AmAutoVacuumWorkerProcess() && !(parameters->options & VACOPT_ANALYZE)) {
        double rows = count_rows(table);
        vac_update_relstats(table, pages_for(table, rows), rows, 0, 0, RelationGetIndexList(table) != NIL,
                            InvalidTransactionId, InvalidMultiXactId, NULL, NULL, false);
    }
    Oid oid = RelationGetRelid(table);
    pgstat_report_vacuum(oid, false, row_counts_live(row_counts_known(MyDatabaseId, oid)), 0, start);
}
