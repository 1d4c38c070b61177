/* Brings a parallel-aware node's ScanPlan to its scan.
 *
 * scan_plan.c can't open such a scan in advance. The executor opens it when it launches the workers, and would
 * overwrite an open one. If it launches none, it opens an ordinary scan at the first row. So the ScanPlan waits in a
 * list until a scan starts whose node it names.
 */

#include "parallel_scans.h"

#include "methods.h"

typedef struct {
    dlist_node link;
    MemoryContextCallback on_free;
    ScanPlan plan;
} Expected;

static dlist_head all_expected = DLIST_STATIC_INIT(all_expected);

static void forget(void *argument) {
    Expected *expected = argument;
    if (!dlist_node_is_detached(&expected->link)) dlist_delete_thoroughly(&expected->link);
}

void parallel_scan_expect(const ScanPlan *plan) {
    Expected *expected = palloc_object(Expected);
    *expected = (Expected){.on_free = {.func = forget, .arg = expected}, .plan = *plan};
    MemoryContextRegisterResetCallback(CurrentMemoryContext, &expected->on_free);
    dlist_push_tail(&all_expected, &expected->link);
    /* The table counts as scanned from now on, as with an open scan. */
    borrowed_rows_create()->table = RelationGetRelid(plan->node->ss_currentRelation);
}

static const void *scan_of(ScanState *node) {
    return is_index_node(node) ? (void *)*index_node_of(node).scan : node->ss_currentScanDesc;
}

static void take_plan(Cursor *cursor, const void *scan) {
    dlist_iter each;
    dlist_foreach(each, &all_expected) {
        Expected *expected = dlist_container(Expected, link, each.cur);
        if (scan_of(expected->plan.node) != scan) continue;
        cursor->plan = expected->plan;
        forget(expected);
        return;
    }
}

/* A parallel scan's own snapshot is a copy from shared memory, which lacks the moment. */
Snapshot parallel_scan_prepare(Cursor *cursor, const void *scan, Snapshot own) {
    if (!cursor->plan.node) take_plan(cursor, scan);
    ScanState *node = cursor->plan.node;
    return node && node->ps.plan->parallel_aware ? node->ps.state->es_snapshot : own;
}
