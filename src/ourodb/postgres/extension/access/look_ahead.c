/* Peeks at the rows that a node will return, so that a join or a subquery asks once for many of them.
 *
 * It advances no node, and runs only what can't be noticed. So the plan does all its work in PostgreSQL's
 * order, and a wrong guess costs only time. The coming rows of an inner scan are those of its coming searches.
 * Where join_buffers.c may run a join's outer side ahead, its rows replace the guess. And where a statement that locks or
 * writes can't guess, it computes the exact keys from the rows of the scan's caller (callers.h).
 */

#include "look_ahead.h"

#include "../base/activity.h"
#include "../base/internals.h"
#include "../base/relations.h"
#include "../format/keys.h"
#include "../transaction/buffer.h"
#include "../write/unique_checks.h"
#include "changed_rows.h"
#include "join_buffers.h"
#include "methods.h"
#include "origins.h"
#include "run_ahead.h"
#include "sorted_rows.h"

#include "access/parallel.h"
#include "access/relation.h"
#include "common/string.h"
#include "executor/executor.h"
#include "executor/nodeAgg.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* The bytes that one look copies. Memory may grow by four times as much, besides the keys and the fetched rows. */
enum { PEEK_BYTES_MAX = PREFETCH_BYTES_MAX / 8 };

/* The columns of one source that a look collects. */
typedef struct {
    Coming coming;
    AttrNumber *numbers;
    int width;
    int count_max;
    ModifyTableState *change; /* As in Origin. */
    bool is_exact;            /* It takes all coming rows of the source's present run, and no others. */
} Look;

static Rows fetch_coming(Cursor *cursor, int count, Pace *pace);

static NullableDatum copy_column(TupleTableSlot *slot, AttrNumber number) {
    CompactAttribute *type = TupleDescCompactAttr(slot->tts_tupleDescriptor, number - 1);
    bool is_null;
    Datum value = slot_getattr(slot, number, &is_null);
    return (NullableDatum){is_null ? 0 : datumCopy(value, type->attbyval, type->attlen), is_null};
}

static void take_slot(Look *look, TupleTableSlot *slot) {
    for (int i = 0; i < look->width; i++) {
        AttrNumber number = look->numbers[i];
        look->coming.columns[i][look->coming.count] =
            number > 0 ? copy_column(slot, number)
                       : changed_row_old_value(look->change, slot, look->coming.count, -number);
    }
    look->coming.count++;
}

static void look_at_values(Look *look, ValuesScanState *node) {
    for (int row = Max(node->curr_idx, 0); row < node->array_len && look->coming.count < look->count_max; row++) {
        for (int i = 0; i < look->width; i++) {
            Expr *value = list_nth(node->exprlists[row], look->numbers[i] - 1);
            if (!constant_value(&node->ss.ps, value, &look->coming.columns[i][look->coming.count])) return;
        }
        look->coming.count++;
    }
}

static bool has_room(void) { return MemoryContextMemAllocated(CurrentMemoryContext, false) < PREFETCH_BYTES_MAX; }

/* Copies a column of the rows after a node's read pointer, and returns their count. */
static int peek(Tuplestorestate *rows, int reader, TupleDesc columns, AttrNumber number, NullableDatum *values,
                int count_max, int width) {
    int pointer = tuplestore_alloc_read_pointer(rows, EXEC_FLAG_REWIND);
    tuplestore_copy_read_pointer(rows, reader, pointer);
    tuplestore_select_read_pointer(rows, pointer);
    TupleTableSlot *slot = MakeSingleTupleTableSlot(columns, &TTSOpsMinimalTuple);
    int count = 0;
    CompactAttribute *type = TupleDescCompactAttr(columns, number - 1);
    Size bytes = 0;
    while (count < count_max && bytes * width < PEEK_BYTES_MAX && tuplestore_gettupleslot(rows, true, false, slot)) {
        NullableDatum copy = values[count++] = copy_column(slot, number);
        if (!copy.isnull) bytes += datumGetSize(copy.value, type->attbyval, type->attlen);
    }
    ExecDropSingleTupleTableSlot(slot);
    tuplestore_select_read_pointer(rows, reader);
    return count;
}

/* Peeks at the rows of a WITH query. Each look leaves read pointers behind, which a few rows aren't worth. */
static void look_at_kept(Look *look, Tuplestorestate *rows, int reader) {
    TupleTableSlot *current = look->coming.source->ss_ScanTupleSlot;
    if (tuplestore_tuple_count(rows) < LOCK_AHEAD_ROWS_MIN) return;
    /* A row that the slot only points to may be gone. */
    if (TTS_SHOULDFREE(current)) take_slot(look, current);
    int later = look->count_max - look->coming.count;
    for (int i = 0; i < look->width; i++) {
        NullableDatum *values = look->coming.columns[i] + look->coming.count;
        later = peek(rows, reader, current->tts_tupleDescriptor, look->numbers[i], values, later, look->width);
    }
    look->coming.count += later;
}

static void look_at_recursion(Look *look, WorkTableScanState *node) {
    if (node->rustate) look_at_kept(look, node->rustate->working_table, 0);
}

/* JSON_TABLE and XMLTABLE also make all their rows before the first. */
static void look_at_table_function(Look *look, TableFuncScanState *node) {
    if (node->tupstore && !TTS_EMPTY(node->ss.ss_ScanTupleSlot)) look_at_kept(look, node->tupstore, 0);
}

/* Peeks at a function scan, which has run its functions to their ends before its first row. */
static void look_at_functions(Look *look, FunctionScanState *node) {
    if (TTS_EMPTY(node->ss.ss_ScanTupleSlot)) return;
    int later = look->count_max - 1;
    for (int i = 0; i < look->width; i++) {
        AttrNumber number = look->numbers[i];
        int at = 0;
        while (at < node->nfuncs && number > node->funcstates[at].colcount) number -= node->funcstates[at++].colcount;
        if (at == node->nfuncs) return;
        FunctionResult *result = &node->funcstates[at];
        later = peek(result->tstore, 0, result->tupdesc, number, look->coming.columns[i] + 1, later, look->width);
    }
    take_slot(look, node->ss.ss_ScanTupleSlot);
    look->coming.count += later;
}

/* Peeks at the groups of a hashed aggregate, as for IN with a subquery. */
static void look_at_groups(Look *look, AggState *node) {
    if (node->agg_done || node->num_hashes != 1 || node->hash_ever_spilled) return;
    AggStatePerHash groups = node->perhash;
    for (int i = 0; i < look->width; i++) {
        int at = 0;
        while (at < groups->numhashGrpCols && groups->hashGrpColIdxInput[at] != look->numbers[i]) at++;
        if (at == groups->numhashGrpCols) return;
        look->numbers[i] = at + 1;
    }
    TupleTableSlot *slot = MakeSingleTupleTableSlot(groups->hashslot->tts_tupleDescriptor, &TTSOpsMinimalTuple);
    TupleHashIterator rest = groups->hashiter;
    for (TupleHashEntry group;
         look->coming.count < look->count_max && (group = ScanTupleHashTable(groups->hashtable, &rest));)
        take_slot(look, ExecStoreMinimalTuple(TupleHashEntryGetTuple(group), slot, false));
    ExecDropSingleTupleTableSlot(slot);
}

static bool take_sorted_row(TupleTableSlot *row, void *context) {
    Look *look = context;
    take_slot(look, row);
    return look->coming.count < look->count_max && has_room();
}

static void look_at_buffer(Look *look, PlanState *node, const RowBuffer *buffer) {
    TupleTableSlot *slot = MakeSingleTupleTableSlot(ExecGetResultType(node), &TTSOpsMinimalTuple);
    MinimalTuple *rows = buffer->rows + buffer->position - 1;
    int count = buffer->count - buffer->position + 1;
    for (int i = 0; i < Min(count, look->count_max) && has_room(); i++)
        take_slot(look, ExecStoreMinimalTuple(rows[i], slot, false));
    ExecDropSingleTupleTableSlot(slot);
}

/* Whether an operator fails on no value, though it isn't leakproof: a comparison of numerics or of a date with a
 * timestamp, or LIKE with a pattern that ends in no escape.
 */
static bool never_fails(const OpExpr *call, PlanState *scan) {
    if (call->opfuncid >= FirstGenbkiObjectId || list_length(call->args) != 2) return false;
    if (call->opfuncid != F_TEXTLIKE && call->opfuncid != F_BPCHARLIKE) {
        Oid type = exprType(linitial(call->args));
        return (type == NUMERICOID || type == DATEOID || type == TIMESTAMPOID || type == TIMESTAMPTZOID) &&
               call->opresulttype == BOOLOID && get_op_index_interpretation(call->opno) != NIL;
    }
    NullableDatum pattern;
    return OidIsValid(call->inputcollid) && constant_value(scan, lsecond(call->args), &pattern) && !pattern.isnull &&
           !pg_str_endswith(TextDatumGetCString(pattern.value), "\\");
}

static bool may_fail(Oid function, void *context) {
    return function >= FirstGenbkiObjectId || !get_func_leakproof(function);
}

static bool is_noticeable(Node *node, PlanState *scan) {
    if (!node) return false;
    if (IsA(node, OpExpr) && never_fails((OpExpr *)node, scan))
        return expression_tree_walker(node, is_noticeable, scan);
    switch (nodeTag(node)) {
    case T_Var: return ((Var *)node)->varattno <= InvalidAttrNumber;
    case T_Param: return !constant_value(scan, (Expr *)node, &(NullableDatum){0});
    case T_BoolExpr:
    case T_BooleanTest:
    case T_Const:
    case T_List:
    case T_NullTest:
    case T_OpExpr:
    case T_RelabelType:
    case T_ScalarArrayOpExpr:
        return check_functions_in_node(node, may_fail, NULL) || expression_tree_walker(node, is_noticeable, scan);
    default: return true;
    }
}

static ExprState *harmless_filter(ScanState *node) {
    List *conditions = NIL;
    foreach_ptr(Node, condition, node->ps.plan->qual) {
        if (!is_noticeable(condition, &node->ps)) conditions = lappend(conditions, condition);
    }
    return ExecInitQual(conditions, NULL);
}

static IndexLayout *searched_layout(IndexNode node) {
    return search_layout(layout_of_index(node.index), node.keys, node.key_count);
}

static void take_rows(Look *look, Cursor *cursor, Rows rows) {
    ScanState *node = look->coming.source;
    TupleDesc columns = node->ss_ScanTupleSlot->tts_tupleDescriptor;
    TupleTableSlot *slot = MakeSingleTupleTableSlot(columns, cursor->skips_rows ? &TTSOpsVirtual : &TTSOpsHeapTuple);
    ExprState *filter = look->is_exact ? NULL : harmless_filter(node);
    ExprContext *context = CreateStandaloneExprContext();
    context->ecxt_scantuple = slot;
    context->ecxt_param_list_info = node->ps.state->es_param_list_info;
    for (int i = 0; i < rows.count && look->coming.count < look->count_max; i++) {
        if (rows.rows[i].value.length == 0) continue;
        if (cursor->skips_rows) {
            ExecClearTuple(slot);
            key_decode(searched_layout(index_node_of(node)), rows.rows[i].value, slot->tts_values, slot->tts_isnull,
                       columns->natts);
            ExecStoreVirtualTuple(slot);
        } else {
            row_show(RelationGetRelid(cursor->table), rows.rows[i].value, NULL, slot);
        }
        if (ExecQualAndReset(filter, context)) take_slot(look, slot);
    }
    ExecDropSingleTupleTableSlot(slot);
}

static bool is_of_writer(const ScanPlan *plan) {
    return plan->fills_table || locks_or_writes(plan->root->state->es_plannedstmt);
}

static bool fetches_coming_searches(const Cursor *cursor) {
    ScanState *node = cursor->plan.node;
    return node && (is_index_node(node) || (is_of_writer(&cursor->plan) && only_search_of(&node->ps)));
}

/* Peeks at a table's scan. A scan below a Sort has ended, and any of its last rows may come next. */
static void look_at_table(Look *look, ScanState *node) {
    if (!table_is_stored(node->ss_currentRelation)) return;
    /* A parallel-aware node may not have opened its scan yet. */
    if (is_index_node(node) ? !*index_node_of(node).scan : !node->ss_currentScanDesc) return;
    Cursor *cursor = cursor_of_scan(&node->ps);
    if (!cursor->view.moment || cursor->skips_rows != IsA(node, IndexOnlyScanState)) return;
    if (!cursor->current && look->is_exact) return;
    if (!cursor->current) look->count_max = BATCH_KEYS_MAX;
    look->coming.is_in_order = cursor->current != NULL;
    take_rows(look, cursor, cursor_rows_ahead(cursor));
    if (!fetches_coming_searches(cursor) || look->is_exact || look->coming.count == look->count_max) return;
    /* These come in the order of their keys, so the first are no better than the rest. */
    Rows later = fetch_coming(cursor, look->count_max / Max(1, cursor->count), NULL);
    look->count_max = BATCH_KEYS_MAX;
    take_rows(look, cursor, later);
}

static Look begin_look(Origin origin, int count_max, bool is_exact) {
    int width = list_length(origin.columns);
    ScanState *source = origin.buffer ? NULL : (ScanState *)origin.node;
    Look look = {{source, 0, palloc_array(NullableDatum *, width), origin.join, .is_in_order = true},
                 palloc_array(AttrNumber, width),
                 width,
                 count_max,
                 origin.change,
                 .is_exact = is_exact};
    for (int i = 0; i < width; i++) {
        look.coming.columns[i] = palloc_array(NullableDatum, BATCH_KEYS_MAX);
        look.numbers[i] = list_nth_int(origin.columns, i);
    }
    return look;
}

static Coming look_at(Origin origin, int count_max, bool is_exact) {
    Look look = begin_look(origin, count_max, is_exact);
    ScanState *source = look.coming.source;
    if (!source) look_at_buffer(&look, origin.node, origin.buffer);
    else if (IsA(source, ValuesScanState)) look_at_values(&look, (ValuesScanState *)source);
    else if (IsA(source, FunctionScanState)) look_at_functions(&look, (FunctionScanState *)source);
    else if (IsA(source, TableFuncScanState)) look_at_table_function(&look, (TableFuncScanState *)source);
    else if (IsA(source, AggState)) look_at_groups(&look, (AggState *)source);
    else if (IsA(source, SortState)) sort_show_rows((SortState *)source, take_sorted_row, &look);
    else if (IsA(source, WorkTableScanState)) look_at_recursion(&look, (WorkTableScanState *)source);
    else if (IsA(source, CteScanState))
        look_at_kept(&look, ((CteScanState *)source)->leader->cte_table, ((CteScanState *)source)->readptr);
    else look_at_table(&look, source);
    return look.coming;
}

/* False on an error, which the plan raises if it gets there. Without `has_calls` (origins.h), the expression's functions
 * hold nothing that an abort frees.
 */
static bool try_to_compute(ExprState *expression, ExprContext *context, bool has_calls, NullableDatum *result) {
    MemoryContext caller = CurrentMemoryContext;
    volatile bool has_failed = false;
    /* The leader of a parallel plan gets its workers' errors as interrupts, and must not drop one here. So it holds
     * interrupts, which an error releases. A user's function could run too long for that.
     */
    bool has_workers = ParallelContextActive();
    if (has_workers && has_calls) return false;
    PG_TRY();
    {
        if (has_workers) HOLD_INTERRUPTS();
        result->value = ExecEvalExpr(expression, context, &result->isnull);
        if (has_workers) RESUME_INTERRUPTS();
    }
    PG_CATCH();
    {
        if (ERRCODE_TO_CATEGORY(geterrcode()) == ERRCODE_OPERATOR_INTERVENTION) PG_RE_THROW();
        if (has_calls) error_catch_early(caller);
        MemoryContextSwitchTo(caller);
        FlushErrorState();
        has_failed = true;
    }
    PG_END_TRY();
    return !has_failed;
}

/* Fetches long inputs before try_to_compute, since a fetch holds more than memory and must not fail there. */
static bool fetch_long_inputs(Node *node, ParamExecData *inputs) {
    if (!node || !IsA(node, Param)) return expression_tree_walker(node, fetch_long_inputs, inputs);
    ParamExecData *input = &inputs[((Param *)node)->paramid];
    if (!input->isnull && get_typlen(((Param *)node)->paramtype) == -1)
        input->value = PointerGetDatum(PG_DETOAST_DATUM_PACKED(input->value));
    return false;
}

/* Ends the coming rows before the first that fails. */
static NullableDatum *compute(Expr *traced, Coming *inputs, const Origin *origin) {
    int width = list_length(origin->columns);
    if (IsA(traced, RelabelType)) return compute(((RelabelType *)traced)->arg, inputs, origin);
    if (IsA(traced, Param)) return inputs->columns[((Param *)traced)->paramid];
    /* A function's query would settle the claims of earlier rows, and their duplicate would be dropped as its error. */
    if (origin->has_calls) claims_settle();
    NullableDatum *results = palloc_array(NullableDatum, inputs->count);
    ExprState *expression = ExecInitExpr(traced, NULL);
    ExprContext *context = CreateStandaloneExprContext();
    ParamExecData *values = context->ecxt_param_exec_vals = palloc_array(ParamExecData, width);
    for (int row = 0; row < inputs->count; row++) {
        for (int i = 0; i < width; i++)
            values[i] = (ParamExecData){NULL, inputs->columns[i][row].value, inputs->columns[i][row].isnull};
        fetch_long_inputs((Node *)traced, values);
        if (!has_room() || !try_to_compute(expression, context, origin->has_calls, &results[row])) inputs->count = row;
    }
    return results;
}

static Coming compute_all(List *traced, Coming inputs, const Origin *origin) {
    NullableDatum **columns = palloc0_array(NullableDatum *, list_length(traced));
    for (int i = 0; i < list_length(traced); i++) {
        if (list_nth(traced, i)) columns[i] = compute(list_nth(traced, i), &inputs, origin);
    }
    return (Coming){inputs.source,  inputs.count,           columns,         origin->join, inputs.is_in_order,
                    origin->gather, origin->change != NULL, origin->unfilled};
}

/* Even a key that is only fetched tells of its row, since the user can find out what the cache has. */
static bool may_have_hidden_rows(Origin origin, bool is_filtered) {
    /* The rows of a buffer have passed their policies, and those that come to a change have also passed all views. */
    if (origin.buffer && origin.change && origin.node == outerPlanState(origin.change)) return false;
    Relation table = origin.buffer || is_filtered ? NULL : ((ScanState *)origin.node)->ss_currentRelation;
    foreach_node(RTEPermissionInfo, named, origin.node->state->es_rteperminfos) {
        Relation relation = try_relation_open(named->relid, NoLock);
        /* A cursor's own transaction may have dropped a view, which may have been a security barrier. */
        if (!relation) return true;
        Form_pg_class form = relation->rd_rel;
        bool hides = form->relkind == RELKIND_VIEW
                         ? RelationIsSecurityView(relation)
                         : form->relrowsecurity && table && (relation == table || form->relhassubclass);
        relation_close(relation, NoLock);
        if (hides) return true;
    }
    return false;
}

Coming look_ahead(PlanState *root, PlanState *node, List *expressions, int count_max) {
    Assert(count_max <= BATCH_KEYS_MAX);
    check_stack_depth();
    Origin origin = {.root = root};
    List *traced = NIL;
    foreach_ptr(Expr, expression, expressions) traced = lappend(traced, origin_trace(&origin, node, expression));
    if (!origin.node || may_have_hidden_rows(origin, false))
        return (Coming){.join = origin.join, .gather = origin.gather, .unfilled = origin.unfilled};
    return compute_all(traced, look_at(origin, count_max, false), &origin);
}

static void keep_passing_rows(Coming *inputs, Expr *condition, const Origin *origin) {
    const NullableDatum *verdicts = compute(condition, inputs, origin);
    int count = 0;
    for (int row = 0; row < inputs->count; row++) {
        if (verdicts[row].isnull || !DatumGetBool(verdicts[row].value)) continue;
        for (int i = 0; i < list_length(origin->columns); i++) inputs->columns[i][count] = inputs->columns[i][row];
        count++;
    }
    inputs->count = count;
}

/* How many rows a caller is sure to get from this origin. A volatile function could change what they compute to. */
static int64 sure_rows(PlanState *root, const Caller *caller, const Origin *origin) {
    int64 rows = run_ahead_rows(root, caller->node, run_ahead_fetched_count(root));
    /* The buffer of a WITH query may be far ahead of one of its scans. */
    if (origin->buffer)
        return origin->node == caller->input && (rows == ALL_ROWS || !IsA(caller->node, CteScanState)) ? ALL_ROWS : 0;
    if (origin->node != caller->node) return 0;
    bool is_harmless = run_ahead_is_harmless(root, caller->node);
    return is_harmless || run_ahead_only_draws_numbers(root, caller->node) ? rows : 0;
}

static List *trace_keys(Origin *origin, const Caller *caller, bool are_sure) {
    List *traced = NIL;
    foreach_ptr(Expr, key, caller->keys)
        traced = lappend(traced, origin_trace_in_caller(origin, caller, key, are_sure));
    return traced;
}

/* Computes traced keys for just those coming rows that pass a caller's condition. */
static Coming look_at_passing(const Caller *caller, Origin origin, List *traced, int count_max, bool may_tell_hidden) {
    Expr *condition = caller->condition ? origin_trace_in_caller(&origin, caller, caller->condition, true) : NULL;
    if (!condition || !origin.node) return (Coming){0};
    count_max = Min(count_max, sure_rows(origin.root, caller, &origin));
    if (count_max <= 1 || (may_tell_hidden && may_have_hidden_rows(origin, caller->follows_filter))) return (Coming){0};
    Coming inputs = look_at(origin, count_max, true);
    if (inputs.count < LOCK_AHEAD_ROWS_MIN) return (Coming){0};
    keep_passing_rows(&inputs, condition, &origin);
    return compute_all(traced, inputs, &origin);
}

/* If each run starts the scan, the plan is going to make these very searches, and fetching them tells nothing new of
 * hidden rows. That doesn't hold if the rows found `feed_guess` for a further scan.
 */
static Coming look_exactly(PlanState *root, const Caller *caller, int count_max, bool feed_guess) {
    Origin origin = {.root = root};
    List *traced = trace_keys(&origin, caller, caller->starts_scan);
    return look_at_passing(caller, origin, traced, count_max, !caller->starts_scan || feed_guess);
}

/* Gives one of a scan's computed keys a coming value, in a copy of its keys. */
static void set_key(IndexNode node, ScanKey keys, int computed, NullableDatum value) {
    ScanKey key = &keys[node.computed[computed].scan_key - node.keys];
    key->sk_argument = value.value;
    key->sk_flags = (key->sk_flags & ~SK_ISNULL) | (value.isnull ? SK_ISNULL : 0);
}

/* Guesses from the rows that pass the whole filter of a table's scan further down, and so its policies. */
static Coming look_behind_filter(PlanState *root, const Caller *caller, int count_max) {
    Origin origin = {.root = root};
    List *traced = trace_keys(&origin, caller, false);
    if (!origin.node || origin.buffer || origin.node == caller->node || !((ScanState *)origin.node)->ss_currentRelation)
        return (Coming){0};
    Caller scan = caller_of_parent(root, origin.node);
    return look_at_passing(&scan, origin, traced, count_max, true);
}

/* Whether it has the coming values of all keys that may change from row to row. */
static bool has_changing_keys(Coming coming, List *keys) {
    foreach_ptr(Node, key, keys) {
        if (coming.count == 0 || (!coming.columns[foreach_current_index(key)] && plan_parameters_in(key))) return false;
    }
    return coming.is_in_order;
}

/* Replaces a guess by exact keys, if it can. False: a buffer will have them from the next search on. */
static bool improve_guess(const Cursor *cursor, List *keys, int count_max, bool feed_guess, Coming *coming) {
    PlanState *root = cursor->plan.root;
    bool is_whole = has_changing_keys(*coming, keys);
    if (is_whole && !cursor->pace.has_guessed_wrong) return true;
    Caller caller = caller_of(root, &cursor->plan.node->ps, keys);
    if (!caller.node) return true;
    if (caller.subquery && caller.input && !feed_guess && subquery_buffer_start(root, caller.node, caller.input))
        return false;
    Coming exact = look_exactly(root, &caller, count_max, feed_guess);
    if (!has_changing_keys(exact, keys)) exact = look_behind_filter(root, &caller, count_max);
    if (has_changing_keys(exact, keys) && (!is_whole || exact.count > 1)) *coming = exact;
    return true;
}

/* A query buffers a join's outer rows if a sort, a hash table or an aggregate reads the whole join. A statement that
 * locks rows would have to keep a copy of each buffered row for its ctid, also if the join rejects it. So such a
 * statement buffers only where it can't guess.
 */
static bool starts_join_buffer(const Cursor *cursor, Coming coming, int width) {
    const ScanPlan *plan = &cursor->plan;
    if (plan->prefers_buffers && !plan->fills_table) return join_buffer_start(plan->root, coming.join, 1);
    bool has_guess = coming.count > 0 && coming.is_in_order && !coming.is_of_change && !plan->prefers_buffers;
    if (cursor->pace.has_guessed_wrong && !buffer_would_keep_rejected(&coming.join->js.ps, outerPlanState(coming.join)))
        has_guess = false;
    for (int i = 0; i < width && has_guess; i++) has_guess = coming.columns[i] != NULL;
    return !has_guess && is_of_writer(plan) &&
           join_buffer_start(plan->root, coming.join, run_ahead_fetched_count(plan->root));
}

/* A condition whose coming values are unknown keeps its present one. Only the scan that is about to search is sure to
 * have that.
 */
static Rows fetch_coming(Cursor *cursor, int count, Pace *pace) {
    IndexNode node = index_node_of(only_search_of(&cursor->plan.node->ps));
    List *expressions = NIL;
    for (int i = 0; i < node.computed_count; i++) {
        if (node.computed[i].scan_key->sk_flags & SK_ROW_MEMBER) return (Rows){0};
        expressions = lappend(expressions, node.computed[i].key_expr->expr);
    }
    if (!expressions || count == 0 || !layout_has_plain_entries(layout_of_index(node.index))) return (Rows){0};
    Coming coming = look_ahead(cursor->plan.root, &cursor->plan.node->ps, expressions, count);
    /* One more miss costs less than a wrong guess. */
    if (pace && coming.join && starts_join_buffer(cursor, coming, list_length(expressions))) return (Rows){0};
    if (pace && coming.gather && gather_buffer_start(cursor->plan.root, coming.gather)) return (Rows){0};
    if (pace && coming.unfilled && row_buffer_want(coming.unfilled)) return (Rows){0};
    if (is_of_writer(&cursor->plan) && !improve_guess(cursor, expressions, count, !pace, &coming)) return (Rows){0};
    ScanKey keys = memcpy(palloc_array(ScanKeyData, node.key_count), node.keys, node.key_count * sizeof(ScanKeyData));
    Batch batch = cursor_batch(cursor);
    int row = 0;
    for (; row < coming.count && batch.count < BATCH_KEYS_MAX; row++) {
        for (int i = 0; i < node.computed_count; i++) {
            if (!coming.columns[i] && !pace) return (Rows){0};
            if (!coming.columns[i]) continue;
            set_key(node, keys, i, coming.columns[i][row]);
        }
        batch_add(&batch, search_for(searched_layout(node), keys, node.key_count));
    }
    uint64 misses = cache_counts.misses;
    Rows found = batch_fetch(batch, cursor->view.moment, pace);
    if (pace) pace->searches_left = cache_counts.misses > misses ? row : 0;
    return cursor_expect(cursor, found);
}

static bool locks_joined_rows;

void look_ahead_init(void) {
    DefineCustomBoolVariable(
        "ourodb.lock_joined_rows",
        "Lets an UPDATE or DELETE that joins by a unique key lock its coming rows in batches, despite triggers and volatile functions.",
        "It may then also lock rows that a further condition rejects.", &locks_joined_rows, false, PGC_SUSET, 0, NULL,
        NULL, NULL);
}

/* Whether the scan searches for a row to change, and no batch is known to have locked it. Unlike a read, a lock on a
 * wrong guess can be noticed, so the session must ask for this.
 */
static bool wants_locks(const Cursor *cursor) {
    ScanState *node = cursor->plan.node;
    if (!locks_joined_rows || !node || !is_index_node(node) || !cursor->search.is_of_points ||
        cursor->search.count != 1)
        return false;
    if (!ExecRelationIsTargetRelation(node->ps.state, ((Scan *)node->ps.plan)->scanrelid)) return false;
    return !cursor->skips_rows && !buffer_find(cursor->search.spans[0].first);
}

void look_ahead_for_search(Cursor *cursor) {
    bool locks = wants_locks(cursor);
    cursor->pace.has_missed |= locks;
    if (!fetches_coming_searches(cursor)) return;
    if (cursor->pace.searches > 0 && is_of_writer(&cursor->plan)) pace_hurry(&cursor->pace);
    int count = pace_next(&cursor->pace);
    if (count == 0) return;
    scratch_begin();
    Rows rows = fetch_coming(cursor, locks ? BATCH_KEYS_MAX : count, &cursor->pace);
    if (locks && rows.count > 0) rows_lock_if_free(rows, LockTupleExclusive, FLAG_IF_PRESENT);
    scratch_end();
}
