/* Works out where the run of a locking subquery ends: with its first row under EXISTS, with its LIMIT, or with the first
 * row that IN or a semi-join accepts. PostgreSQL locks no row after that one.
 */

#include "locking_runs.h"

#include "../base/relations.h"
#include "lock_modes.h"
#include "locked_targets.h"
#include "origins.h"
#include "row_buffers.h"
#include "run_ahead.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"

/* Rewrites a match, so that its outer side is the row of the next node on the way down. */
typedef struct {
    LockingRun *run;
    const Caller *caller;
    List *results; /* The target list of the node that the match is passing. */
    bool has_failed;
} Rewrite;

static Node *column_of(int side, AttrNumber number, Node *like) {
    return (Node *)makeVar(side, number, exprType(like), exprTypmod(like), exprCollation(like), 0);
}

static Node *add_column(LockingRun *run, Node *value) {
    run->columns = lappend(run->columns, value);
    return column_of(INNER_VAR, list_length(run->columns), value);
}

static Node *from_caller(Node *part, Rewrite *rewrite) {
    if (!part) return NULL;
    if (IsA(part, Var)) {
        if (!rewrite->caller->subquery && ((Var *)part)->varno == INNER_VAR)
            return column_of(OUTER_VAR, ((Var *)part)->varattno, part);
        return add_column(rewrite->run, part);
    }
    if (rewrite->caller->subquery && IsA(part, Param) && ((Param *)part)->paramkind == PARAM_EXEC) {
        foreach_int(result, rewrite->caller->subquery->paramIds) {
            if (result == ((Param *)part)->paramid)
                return column_of(OUTER_VAR, foreach_current_index(result) + 1, part);
        }
    }
    return expression_tree_mutator(part, from_caller, rewrite);
}

/* A filter or a result above the lock may read a parameter of the caller. That has the value of the present row, by which
 * a coming run would end at the wrong row. So it becomes one of the run's columns.
 */
static Node *from_only_child(Node *part, Rewrite *rewrite) {
    if (part && IsA(part, Param) && ((Param *)part)->paramkind == PARAM_EXEC) {
        Node *argument = caller_argument(rewrite->caller, ((Param *)part)->paramid);
        return argument ? add_column(rewrite->run, argument) : part;
    }
    if (!part || !IsA(part, Var)) return expression_tree_mutator(part, from_only_child, rewrite);
    return column_of(OUTER_VAR, ((Var *)part)->varattno, part);
}

static Node *through_results(Node *part, Rewrite *rewrite) {
    if (!part || !IsA(part, Var)) return expression_tree_mutator(part, through_results, rewrite);
    Var *column = (Var *)part;
    if (column->varno != OUTER_VAR) return part;
    rewrite->has_failed |= column->varattno <= InvalidAttrNumber;
    if (rewrite->has_failed) return part;
    return from_only_child((Node *)list_nth_node(TargetEntry, rewrite->results, column->varattno - 1)->expr, rewrite);
}

static bool is_unknown_early(Node *part, EState *state) {
    if (!part) return false;
    if (IsA(part, Var)) return ((Var *)part)->varattno <= InvalidAttrNumber;
    if (IsA(part, Param) && ((Param *)part)->paramkind == PARAM_EXEC)
        return state->es_param_exec_vals[((Param *)part)->paramid].execPlan != NULL;
    return IsA(part, SubPlan) || expression_tree_walker(part, is_unknown_early, state);
}

static void begin_at_join(NestLoopState *join, Rewrite *rewrite) {
    if (!join->js.single_match && join->js.jointype != JOIN_ANTI) return;
    rewrite->run->match = (List *)from_caller((Node *)((Join *)join->js.ps.plan)->joinqual, rewrite);
    if (!rewrite->run->match) rewrite->run->rows_max = 1;
}

static void begin_at_subquery(Rewrite *rewrite) {
    LockingRun *run = rewrite->run;
    switch (rewrite->caller->subquery->subLinkType) {
    case EXISTS_SUBLINK: run->rows_max = 1; return;
    case ARRAY_SUBLINK: return;
    case ANY_SUBLINK: run->match = list_make1(from_caller(rewrite->caller->subquery->testexpr, rewrite)); return;
    case ALL_SUBLINK: {
        BooleanTest *fails = makeNode(BooleanTest);
        fails->arg = (Expr *)from_caller(rewrite->caller->subquery->testexpr, rewrite);
        fails->booltesttype = IS_FALSE;
        run->match = list_make1(fails);
        return;
    }
    /* The executor looks for a second row, which is an error. */
    default: run->rows_max = 2;
    }
}

static bool pass_limit(LimitState *node, LockingRun *run) {
    Limit *plan = (Limit *)node->ps.plan;
    Node *bounds = (Node *)list_make2(plan->limitCount, plan->limitOffset);
    if (plan->limitOption == LIMIT_OPTION_WITH_TIES || plan_parameters_in(bounds) || contain_subplans(bounds) ||
        contain_volatile_functions(bounds) || (run->match && node->offset > 0))
        return false;
    if (!node->noCount) run->rows_max = Min(run->rows_max, node->count);
    run->rows_max = run->rows_max > ALL_ROWS - node->offset ? ALL_ROWS : run->rows_max + node->offset;
    return true;
}

static bool pass_node(PlanState *node, Rewrite *rewrite) {
    LockingRun *run = rewrite->run;
    /* Such a subquery may depend on the caller's row, and only a restart of this node computes it anew. */
    if (node->initPlan) return false;
    /* The sort below decides. */
    if (IsA(node, UniqueState) && IsA(outerPlanState(node), SortState)) return true;
    if (reads_all_before_its_first_row(node)) {
        *run = (LockingRun){
            .rows_max = ALL_ROWS, .keeps_rows = run->keeps_rows, .aggregates = run->aggregates || IsA(node, AggState)};
        return true;
    }
    switch (nodeTag(node)) {
    case T_MaterialState:
    case T_MemoizeState: run->keeps_rows = true; return true;
    case T_LimitState: return pass_limit((LimitState *)node, run);
    case T_ResultState:
    case T_SubqueryScanState: break;
    default: return false;
    }
    if (IsA(node, ResultState) && ((Result *)node->plan)->resconstantqual) return false;
    if (node->plan->qual && run->rows_max == 1) {
        /* The run ends with the first row that passes this filter. */
        run->match = (List *)from_only_child((Node *)node->plan->qual, rewrite);
        run->rows_max = ALL_ROWS;
        return true;
    }
    if (node->plan->qual && run->rows_max != ALL_ROWS) return false;
    if (!run->match) return true;
    rewrite->results = node->plan->targetlist;
    run->match = list_concat((List *)from_only_child((Node *)node->plan->qual, rewrite),
                             (List *)through_results((Node *)run->match, rewrite));
    return !rewrite->has_failed;
}

bool locking_run_describe(const Caller *caller, LockRowsState *node, LockingRun *run) {
    EState *state = node->ps.state;
    *run = (LockingRun){.rows_max = ALL_ROWS};
    Rewrite rewrite = {.run = run, caller};
    if (caller->subquery) begin_at_subquery(&rewrite);
    else begin_at_join((NestLoopState *)caller->node, &rewrite);
    PlanState *step = caller->subquery ? list_nth(state->es_subplanstates, caller->subquery->plan_id - 1)
                                       : innerPlanState(caller->node);
    while (step != &node->ps) {
        if (!step || !pass_node(step, &rewrite)) return false;
        step = IsA(step, SubqueryScanState) ? ((SubqueryScanState *)step)->subplan : outerPlanState(step);
    }
    return !node->ps.initPlan && !is_unknown_early((Node *)run->match, state) &&
           !contain_volatile_functions((Node *)run->match);
}

/* A user's aggregate may have effects although it counts as immutable. One with DISTINCT remembers its last input beyond an
 * error. And the order of hashed groups depends on how far earlier runs have grown the table.
 */
static bool aggregates_anew(AggState *node) {
    foreach_node(Aggref, call, node->aggs) {
        if (call->aggfnoid >= FirstGenbkiObjectId || call->aggdistinct || call->aggorder) return false;
    }
    return (node->aggstrategy == AGG_PLAIN || node->aggstrategy == AGG_SORTED) &&
           !((Agg *)node->ss.ps.plan)->groupingSets;
}

/* A user's function may send notices, or take long. An empty query of a text search sends a notice too. */
static bool has_builtin_functions(FunctionScan *scan) {
    foreach_node(RangeTblFunction, function, scan->functions) {
        Node *call = function->funcexpr;
        if (!IsA(call, FuncExpr) || ((FuncExpr *)call)->funcid >= FirstGenbkiObjectId || exprType(call) == TSQUERYOID)
            return false;
    }
    return true;
}

/* Any other node may keep rows for its next run, and would keep a part of them after an error. With parameters,
 * correlated_locks.c makes sorts, hash joins and Materialize forget theirs.
 */
static bool keeps_state(PlanState *node, const Bitmapset *parameters) {
    check_stack_depth();
    if (node->initPlan || node->subPlan) return true;
    switch (nodeTag(node)) {
    case T_IndexScanState: return ((IndexScanState *)node)->iss_NumOrderByKeys > 0;
    case T_BitmapHeapScanState:
    case T_IndexOnlyScanState:
    case T_SeqScanState: return false;
    case T_HashJoinState:
        /* The run that builds a lasting hash table may end sooner than the others, so it must not come early. */
        if (!((HashJoinState *)node)->hj_HashTable && !bms_overlap(innerPlan(node->plan)->allParam, parameters))
            return true;
        break;
    case T_AggState:
        if (!parameters || !aggregates_anew((AggState *)node)) return true;
        break;
    case T_FunctionScanState: return !parameters || !has_builtin_functions((FunctionScan *)node->plan);
    case T_HashState:
    case T_MaterialState:
    case T_MergeJoinState:
    case T_SortState:
    case T_SubqueryScanState:
    case T_UniqueState:
    case T_ValuesScanState:
        if (!parameters) return true;
        break;
    case T_AppendState:
    case T_IncrementalSortState:
    case T_MemoizeState:
    case T_MergeAppendState:
    case T_NestLoopState:
    case T_ResultState: break;
    default: return true;
    }
    return planstate_tree_walker(node, keeps_state, (void *)parameters);
}

static List *keys_of(Plan *plan) {
    switch (nodeTag(plan)) {
    case T_BitmapIndexScan: return ((BitmapIndexScan *)plan)->indexqual;
    case T_HashJoin: return ((HashJoin *)plan)->hashclauses;
    case T_IndexOnlyScan: return ((IndexOnlyScan *)plan)->indexqual;
    case T_IndexScan: return ((IndexScan *)plan)->indexqual;
    case T_MergeJoin: return ((MergeJoin *)plan)->mergeclauses;
    default: return NIL;
    }
}

static bool plan_interprets_rows(PlanState *node, void *context) {
    return interprets_rows((Node *)list_make2(expressions_of(node->plan), keys_of(node->plan)), NULL) ||
           planstate_tree_walker(node, plan_interprets_rows, context);
}

bool locking_input_is_plain(LockRowsState *node, const Bitmapset *parameters) {
    PlanState *input = outerPlanState(node);
    /* Without parameters, only the rows after the first are read early. A sort at the top has ended by then. */
    PlanState *rest = !parameters && IsA(input, SortState) ? outerPlanState(input) : input;
    if (keeps_state(rest, parameters) || !plan_is_repeatable(input)) return false;
    /* With parameters, each run is read twice, and perhaps further than it goes in its turn. */
    return !parameters || !plan_interprets_rows(input, NULL);
}

/* Returns the changes that may yet update or delete rows of the node's tables. */
static List *changes_beside(PlanState *root, LockRowsState *node) {
    List *changes = NIL;
    foreach_ptr(PlanState, other, lappend(list_copy(root->state->es_auxmodifytables), root)) {
        if (!IsA(other, ModifyTableState) || ((ModifyTableState *)other)->mt_done) continue;
        ModifyTable *plan = (ModifyTable *)other->plan;
        if (plan->operation == CMD_INSERT && plan->onConflictAction != ONCONFLICT_UPDATE) continue;
        List *changed = tables_locked_by(other);
        foreach_oid(table, tables_locked_by(&node->ps)) {
            if (list_member_oid(changed, table)) changes = list_append_unique_ptr(changes, other);
        }
    }
    return changes;
}

bool locking_meets_changes(PlanState *root, LockRowsState *node) { return changes_beside(root, node) != NIL; }

/* The node skips a row that the statement has changed by then. Such a row has only the lock of that change, and the node
 * leaves the rows of its further tables free.
 */
static bool may_lock_more(PlanState *root, const Caller *caller, LockRowsState *node, ModifyTableState *change) {
    if (lock_modes_width(&node->ps) > 1) return true;
    const ExecRowMark *mark = ((ExecAuxRowMark *)linitial(node->lr_arowMarks))->rowmark;
    if (change->operation == CMD_DELETE || mark->markType != ROW_MARK_EXCLUSIVE) return false;
    if (changes_only_locked_rows(change, node)) return false;
    const RowBuffer *pending = row_buffer_of(outerPlanState(change));
    return (pending && !row_buffer_is_empty(pending)) || plan_may_take_turns(root, caller->node, &change->ps, NULL);
}

/* A round takes a request for each mode, and with SKIP LOCKED for each table. If a row turns out to change the run's course,
 * the later locks must be given back. That works for two requests, if they have no row in common.
 */
static bool may_keep_later_rows(LockRowsState *node, const LockingRun *run) {
    int width = lock_modes_width(&node->ps);
    bool skips_held = lock_modes_skips_held(&node->ps);
    if (width == 1 || (skips_held && !run->match)) return false;
    const ExecRowMark *first = ((ExecAuxRowMark *)linitial(node->lr_arowMarks))->rowmark;
    bool has_one_mode = true;
    List *tables = NIL;
    foreach_ptr(ExecAuxRowMark, mark, node->lr_arowMarks) {
        has_one_mode &= mark->rowmark->markType == first->markType;
        tables = list_append_unique_oid(tables, mark->rowmark->relid);
    }
    if (has_one_mode && !skips_held) return false;
    return width > 2 || list_length(tables) < list_length(node->lr_arowMarks);
}

bool locking_early_is_exact(PlanState *root, const Caller *caller, LockRowsState *node, const LockingRun *run) {
    if (may_keep_later_rows(node, run)) return false;
    foreach_ptr(ExecAuxRowMark, mark, node->lr_arowMarks) {
        if (!table_is_stored(mark->rowmark->relation)) return false;
    }
    foreach_ptr(ModifyTableState, change, changes_beside(root, node)) {
        if (may_lock_more(root, caller, node, change)) return false;
    }
    return run_ahead_is_harmless(root, outerPlanState(node));
}

RunMatcher run_matcher_create(const LockingRun *run, EState *state) {
    ExprContext *context = CreateStandaloneExprContext();
    context->ecxt_param_exec_vals = state->es_param_exec_vals;
    context->ecxt_param_list_info = state->es_param_list_info;
    context->ecxt_innertuple = MakeSingleTupleTableSlot(ExecTypeFromExprList(run->columns), &TTSOpsVirtual);
    return (RunMatcher){ExecInitQual(run->match, NULL), context};
}

bool run_matcher_test(RunMatcher matcher, NullableDatum **columns, int position, TupleTableSlot *row) {
    TupleTableSlot *values = ExecClearTuple(matcher.context->ecxt_innertuple);
    for (int i = 0; i < values->tts_tupleDescriptor->natts; i++) {
        values->tts_values[i] = columns[i][position].value;
        values->tts_isnull[i] = columns[i][position].isnull;
    }
    ExecStoreVirtualTuple(values);
    matcher.context->ecxt_outertuple = row;
    return ExecQualAndReset(matcher.conditions, matcher.context);
}
