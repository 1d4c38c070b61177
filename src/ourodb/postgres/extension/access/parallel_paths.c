/* Makes partial paths as copies of the serial ones that have survived.
 *
 * PostgreSQL's own would be wrong in three ways. It chooses the workers by a table's pages, which here are a cost and no
 * size. It divides no cost of an index among the workers. And it would add parallel bitmap scans, whose shared bitmap
 * can't hold the searches of bitmap_scan.c.
 */

#include "parallel_paths.h"

#include "optimizer/cost.h"
#include "optimizer/optimizer.h"
#include "optimizer/pathnode.h"
#include "optimizer/paths.h"
#include "optimizer/plancat.h"
#include "utils/rel.h"

/* The share of a read's cost that falls to the nodes. The workers of one scan mostly ask the same node. */
static const double NODE_SHARE = 0.5;

/* What a row takes in a heap beyond its columns, and what a short entry takes in a B-tree. */
enum { HEAP_ROW_OVERHEAD_BYTES = 28, ENTRY_BYTES = 24 };

/* A small table may have grown since ANALYZE. PostgreSQL assumes as much of a table that it has never analyzed. */
enum { PAGES_MIN = 10 };

void parallel_paths_suppress(RelOptInfo *relation) { relation->rel_parallel_workers = 0; }

bool parallel_path_is_possible(const Path *serial) {
    if (!serial->parallel_safe || serial->param_info) return false;
    if (serial->pathtype == T_SeqScan) return true;
    if (!IsA(serial, IndexPath) || ((IndexPath *)serial)->indexscandir != ForwardScanDirection) return false;
    double least_entries = (double)min_parallel_index_scan_size * BLCKSZ / ENTRY_BYTES;
    return serial->total_cost >= least_entries * cpu_tuple_cost;
}

/* Counts workers as PostgreSQL does, from the pages that it would have to read. A partition below the settings' size
 * gets none either: a Parallel Append hands it to one process, which needs neither a sample nor shared memory.
 */
static int count_workers(Relation table, const Path *serial, double scanned_rows) {
    RelOptInfo relation = {.reloptkind = RELOPT_BASEREL, .rel_parallel_workers = RelationGetParallelWorkers(table, -1)};
    bool is_of_index = IsA(serial, IndexPath);
    double pages = scanned_rows * ENTRY_BYTES / BLCKSZ;
    /* A row takes less than a page, so a short table needs no look at its columns. */
    if (!is_of_index && scanned_rows >= min_parallel_table_scan_size)
        pages = scanned_rows * (get_rel_data_width(table, NULL) + HEAP_ROW_OVERHEAD_BYTES) / BLCKSZ;
    pages = Max(pages, PAGES_MIN);
    return compute_parallel_worker(&relation, is_of_index ? -1 : pages, is_of_index ? pages : -1,
                                   max_parallel_workers_per_gather);
}

/* PostgreSQL assumes that each worker takes this much of the leader's time, and prices its joins so. */
static double count_processes(int workers) {
    const double leader_share_of_worker = 0.3;
    return workers + (parallel_leader_participation ? Max(0, 1 - leader_share_of_worker * workers) : 0);
}

void parallel_path_add(Relation table, const Path *serial, double scanned_rows) {
    int workers = count_workers(table, serial, scanned_rows);
    if (workers <= 0) return;
    RelOptInfo *relation = serial->parent;
    Cost run = serial->total_cost - serial->startup_cost;
    Cost of_executor = scanned_rows * (cpu_tuple_cost + relation->baserestrictcost.per_tuple) +
                       serial->rows * serial->pathtarget->cost.per_tuple;
    Cost of_nodes = Max(run - of_executor, 0) * NODE_SHARE;
    Size bytes = IsA(serial, IndexPath) ? sizeof(IndexPath) : sizeof(Path);
    Path *partial = memcpy(palloc(bytes), serial, bytes);
    partial->parallel_aware = true;
    partial->parallel_workers = workers;
    partial->rows = clamp_row_est(serial->rows / count_processes(workers));
    partial->total_cost = serial->startup_cost + of_nodes + (run - of_nodes) / count_processes(workers);
    add_partial_path(relation, partial);
}
