/* Keeps pointers to long values within their process.
 *
 * Such a pointer holds the number of a handle in its process's own memory (long_handles.h). In another process the
 * number would name nothing, or another value. But PostgreSQL copies TOAST pointers between processes as they are:
 *
 *   from a worker to the leader, in the queue of rows       kept_results.c fetches these
 *   from any process into the table of a Parallel Hash      this file fetches the input of the Hash
 *   into that join's files, if it has several batches       and then its outer input too
 *   from the leader to the workers, as an InitPlan's result and the results of subplans
 *
 * The fetching replaces the function that gives a node's next row. It fetches only the columns that the plan reads,
 * since a scan may hand all of its table's columns to a join.
 */

#include "parallel_values.h"

#include "../transaction/long_handles.h"
#include "kept_results.h"

#include "access/detoast.h"
#include "access/parallel.h"
#include "access/sysattr.h"
#include "executor/executor.h"
#include "executor/hashjoin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

typedef struct {
    dlist_node link;
    MemoryContextCallback on_free;
    PlanState *node;
    ExecProcNodeMtd next_row; /* The node's own function, which next_fetched replaces. */
    List *columns;            /* The positions, from 0, of the columns that may have pointers. */
    bool is_always_shared;
    List *joins;            /* Otherwise its rows reach other processes only if one of these has several batches. */
    TupleTableSlot *values; /* A row with its long values, */
    TupleTableSlot *result; /* and the same in the kind of slot for which the parent's expressions were compiled. */
    MemoryContext row_memory;
} Fetcher;

static dlist_head fetchers = DLIST_STATIC_INIT(fetchers);

static Fetcher *find_fetcher(const PlanState *node) {
    dlist_iter each;
    dlist_foreach(each, &fetchers) {
        Fetcher *fetcher = dlist_container(Fetcher, link, each.cur);
        if (fetcher->node != node) continue;
        /* A plan over many partitions has many fetchers, and uses few at a time. */
        dlist_move_head(&fetchers, each.cur);
        return fetcher;
    }
    return NULL;
}

static void forget_fetcher(void *fetcher) { dlist_delete(&((Fetcher *)fetcher)->link); }

/* A parallel hash join reads no outer row before its table is built, and then keeps its number of batches. */
static bool is_shared(const Fetcher *fetcher) {
    if (!fetcher->node->state->es_use_parallel_mode && !IsParallelWorker()) return false;
    foreach_node(HashJoinState, join, fetcher->joins) {
        if (!join->hj_HashTable || join->hj_HashTable->nbatch > 1) return true;
    }
    return fetcher->is_always_shared;
}

static bool has_pointers(const Fetcher *fetcher, TupleTableSlot *row) {
    slot_getsomeattrs(row, llast_int(fetcher->columns) + 1);
    foreach_int(column, fetcher->columns) {
        if (slot_has_pointer(row, column)) return true;
    }
    return false;
}

static TupleTableSlot *next_fetched(PlanState *node) {
    Fetcher *fetcher = find_fetcher(node);
    if (!fetcher) elog(ERROR, "a node of a parallel plan has lost its fetcher of long values");
    TupleTableSlot *row = fetcher->next_row(node);
    if (handles_count() == 0 || TupIsNull(row) || !is_shared(fetcher) || !has_pointers(fetcher, row)) return row;
    slot_getallattrs(row);
    TupleTableSlot *values = ExecClearTuple(fetcher->values);
    memcpy(values->tts_values, row->tts_values, row->tts_nvalid * sizeof(Datum));
    memcpy(values->tts_isnull, row->tts_isnull, row->tts_nvalid * sizeof(bool));
    MemoryContext caller = MemoryContextSwitchTo(fetcher->row_memory);
    foreach_int(column, fetcher->columns) {
        if (!slot_has_pointer(row, column)) continue;
        struct varlena *pointer = (struct varlena *)DatumGetPointer(row->tts_values[column]);
        values->tts_values[column] = PointerGetDatum(detoast_external_attr(pointer));
    }
    ExecCopySlot(fetcher->result, ExecStoreVirtualTuple(values));
    MemoryContextSwitchTo(caller);
    MemoryContextReset(fetcher->row_memory);
    return fetcher->result;
}

static Fetcher *create_fetcher(PlanState *node, List *columns) {
    bool is_fixed;
    const TupleTableSlotOps *kind = ExecGetResultSlotOps(node, &is_fixed);
    TupleDesc type = ExecGetResultType(node);
    Fetcher *fetcher = palloc_object(Fetcher);
    *fetcher = (Fetcher){.on_free = {.func = forget_fetcher, .arg = fetcher}, node, node->ExecProcNodeReal, columns};
    fetcher->values = ExecInitExtraTupleSlot(node->state, type, &TTSOpsVirtual);
    fetcher->result = ExecInitExtraTupleSlot(node->state, type, is_fixed ? kind : &TTSOpsVirtual);
    fetcher->row_memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB fetched row", ALLOCSET_SMALL_SIZES);
    MemoryContextRegisterResetCallback(CurrentMemoryContext, &fetcher->on_free);
    dlist_push_head(&fetchers, &fetcher->link);
    ExecSetExecProcNode(node, next_fetched);
    return fetcher;
}

static bool is_parallel_hash_join(const PlanState *node) {
    return IsA(node, HashJoinState) && node->plan->parallel_aware;
}

/* The columns that a node's parent reads, as pull_varattnos gives them; or all, if there is no such parent. */
static List *columns_of_varying_length(PlanState *node, const HashJoin *parent) {
    Bitmapset *read = NULL;
    if (parent) {
        List *conditions =
            list_make4(parent->join.plan.qual, parent->join.joinqual, parent->hashclauses, parent->hashkeys);
        pull_varattnos((Node *)lappend(conditions, parent->join.plan.targetlist), OUTER_VAR, &read);
    }
    TupleDesc type = ExecGetResultType(node);
    List *columns = NIL;
    for (int i = 0; i < type->natts; i++) {
        bool is_read = !parent || bms_is_member(i + 1 - FirstLowInvalidHeapAttributeNumber, read);
        if (is_read && TupleDescCompactAttr(type, i)->attlen == -1) columns = lappend_int(columns, i);
    }
    return columns;
}

/* Makes a node fetch its long values: always, or only if `join` has several batches. `parent` is the hash join whose
 * outer input the node is, or NULL.
 */
static void fetch_results(PlanState *node, const HashJoin *parent, HashJoinState *join) {
    List *columns = columns_of_varying_length(node, parent);
    if (!columns) return;
    /* The launch of the workers replaces such a node's function. But its only pointers are those of its outer input. */
    if (is_parallel_hash_join(node)) {
        fetch_results(outerPlanState(node), (HashJoin *)node->plan, join);
        return;
    }
    Fetcher *fetcher = find_fetcher(node);
    if (!fetcher) fetcher = create_fetcher(node, columns);
    if (join) fetcher->joins = lappend(fetcher->joins, join);
    else fetcher->is_always_shared = true;
}

static void fetch_subplans(List *subplans) {
    foreach_node(SubPlanState, subplan, subplans) {
        SubLinkType kind = subplan->subplan->subLinkType;
        if (kind == EXPR_SUBLINK || kind == ROWCOMPARE_SUBLINK) fetch_results(subplan->planstate, NULL, NULL);
    }
}

static bool visit(PlanState *node, void *context) {
    fetch_subplans(node->initPlan);
    if (is_parallel_hash_join(node)) {
        /* Its results may have a subplan's values. */
        fetch_subplans(node->subPlan);
        fetch_results(outerPlanState(innerPlanState(node)), NULL, NULL);
        fetch_results(outerPlanState(node), (HashJoin *)node->plan, (HashJoinState *)node);
    }
    return planstate_tree_walker(node, visit, context);
}

void parallel_values_prepare(QueryDesc *query) {
    MemoryContext caller = MemoryContextSwitchTo(query->estate->es_query_cxt);
    visit(query->planstate, NULL);
    MemoryContextSwitchTo(caller);
}

bool parallel_values_has_pointer(ParamListInfo parameters) {
    for (int i = 0; parameters && handles_count() > 0 && i < parameters->numParams; i++) {
        ParamExternData room;
        const ParamExternData *given =
            parameters->paramFetch ? parameters->paramFetch(parameters, i + 1, false, &room) : &parameters->params[i];
        if (OidIsValid(given->ptype) && !given->isnull && get_typlen(given->ptype) == -1 &&
            row_pointer_number((struct varlena *)DatumGetPointer(given->value), &(uint32){0}))
            return true;
    }
    return false;
}
