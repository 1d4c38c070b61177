/* Reads on in a sort's memory, and then puts its position back, as a merge join does with a mark.
 *
 * A row buffer can't serve below a LIMIT: it may hold only rows that the plan is sure to ask for. A sort that has gone
 * to disk can't step back, unless it was planned for that.
 */

#include "sorted_rows.h"

#include "executor/executor.h"
#include "utils/tuplesort.h"

/* A merge join may have its own mark in a sort with random access, and a bounded sort raises an error at its end. */
bool sort_can_show_rows(PlanState *node) {
    SortState *sort = IsA(node, SortState) ? (SortState *)node : NULL;
    if (!sort || !sort->sort_Done || sort->randomAccess || sort->bounded_Done || node->chgParam ||
        TupIsNull(node->ps_ResultTupleSlot))
        return false;
    TuplesortInstrumentation statistics;
    tuplesort_get_stats(sort->tuplesortstate, &statistics);
    return statistics.spaceType == SORT_SPACE_TYPE_MEMORY && statistics.sortMethod == SORT_TYPE_QUICKSORT;
}

/* Only a sort on disk needs this option from its start. But a build of PostgreSQL with assertions tests it for each. */
static void with_random_access(Tuplesortstate *rows, void (*action)(Tuplesortstate *rows)) {
    TuplesortPublic *sort = TuplesortstateGetPublic(rows);
    int options = sort->sortopt;
    sort->sortopt |= TUPLESORT_RANDOMACCESS;
    action(rows);
    sort->sortopt = options;
}

static bool read_next(SortState *node, TupleTableSlot *slot) {
    if (!node->datumSort) return tuplesort_gettupleslot(node->tuplesortstate, true, false, slot, NULL);
    ExecClearTuple(slot);
    if (!tuplesort_getdatum(node->tuplesortstate, true, false, slot->tts_values, slot->tts_isnull, NULL)) return false;
    ExecStoreVirtualTuple(slot);
    return true;
}

void sort_show_rows(SortState *node, bool (*take)(TupleTableSlot *row, void *context), void *context) {
    Assert(sort_can_show_rows(&node->ss.ps));
    if (!take(node->ss.ps.ps_ResultTupleSlot, context)) return;
    TupleTableSlot *slot = MakeSingleTupleTableSlot(ExecGetResultType(&node->ss.ps), &TTSOpsMinimalTuple);
    with_random_access(node->tuplesortstate, tuplesort_markpos);
    PG_TRY();
    {
        while (read_next(node, slot) && take(slot, context)) continue;
    }
    PG_FINALLY();
    {
        with_random_access(node->tuplesortstate, tuplesort_restorepos);
    }
    PG_END_TRY();
    ExecDropSingleTupleTableSlot(slot);
}
