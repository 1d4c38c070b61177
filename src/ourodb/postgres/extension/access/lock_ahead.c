/* Finds out which rows of a scan's page a statement will change, and in which mode it will lock each.
 *
 * The mode has to be the executor's. A stronger lock would hold up the checks of foreign keys, and a wait with a weaker
 * one could deadlock. So an UPDATE of a unique column computes the new values early, to see whether they differ.
 *
 * If one row is held, a batch locks none: PostgreSQL waits for a row only after the checks of that row and of all
 * before it. The plan's lock buffer then takes over (lock_buffers.c). Unlike that buffer, a scan doesn't run ahead of the
 * plan, so it can also lock for a statement with triggers or with volatile new values.
 */

#include "lock_ahead.h"

#include "../transaction/buffer.h"
#include "../write/unique_checks.h"
#include "lock_buffers.h"

#include "access/xact.h"
#include "catalog/pg_proc.h"
#include "executor/executor.h"
#include "lib/qunique.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/clauses.h"
#include "optimizer/optimizer.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"

/* What an UPDATE assigns to the columns that a foreign key could refer to. */
typedef struct NewKeys {
    bool is_exclusive; /* Every row gets the strongest lock. */
    bool has_unknown;  /* Only the executor can compute some value. */
    List *columns;     /* The numbers of the other columns, and an ExprState for each. */
    List *values;
} NewKeys;

static bool may_run_twice(Node *expression) {
    return !contain_subplans(expression) && !contain_volatile_functions(expression);
}

static bool is_users_volatile(Oid function, void *context) {
    return function >= FirstGenbkiObjectId && func_volatile(function) == PROVOLATILE_VOLATILE;
}

/* Whether a volatile expression may well give a column its present value, unlike nextval() or gen_random_uuid(). */
static bool may_repeat_column(Node *node, AttrNumber *column) {
    if (!node) return false;
    if (IsA(node, Var)) return ((Var *)node)->varattno == *column || ((Var *)node)->varattno == InvalidAttrNumber;
    return IsA(node, CaseExpr) || IsA(node, CoalesceExpr) || check_functions_in_node(node, is_users_volatile, NULL) ||
           expression_tree_walker(node, may_repeat_column, column);
}

/* The scan's first outputs are the values of the assigned columns. */
static NewKeys find_new_keys(ScanState *node, ResultRelInfo *target, List *assigned) {
    if (ExecUpdateLockMode(node->ps.state, target) != LockTupleExclusive) return (NewKeys){0};
    /* The executor locks a row for its triggers, whatever its new values are. */
    if (target->ri_TrigDesc && target->ri_TrigDesc->trig_update_before_row) return (NewKeys){.is_exclusive = true};
    List *outputs = node->ps.plan->targetlist;
    if (contain_subplans((Node *)outputs)) return (NewKeys){.has_unknown = true};
    Bitmapset *unique = RelationGetIndexAttrBitmap(target->ri_RelationDesc, INDEX_ATTR_BITMAP_KEY);
    NewKeys keys = {.has_unknown = bms_overlap(unique, ExecGetExtraUpdatedCols(target, node->ps.state))};
    foreach_int(column, assigned) {
        if (!bms_is_member(column - FirstLowInvalidHeapAttributeNumber, unique)) continue;
        Expr *value = list_nth_node(TargetEntry, outputs, foreach_current_index(column))->expr;
        if (may_run_twice((Node *)value)) {
            keys.columns = lappend_int(keys.columns, column);
            keys.values = lappend(keys.values, ExecInitExpr(value, &node->ps));
        } else if (may_repeat_column((Node *)value, &(AttrNumber){column})) {
            keys.has_unknown = true;
        } else {
            keys.is_exclusive = true;
        }
    }
    return keys;
}

static NewKeys new_keys_of(const ScanPlan *plan) {
    ModifyTableState *update = plan->key_update;
    if (!update) return (NewKeys){0};
    for (int i = 0; i < update->mt_nrels; i++) {
        if (update->resultRelInfo[i].ri_RangeTableIndex == ((Scan *)plan->locker->ps.plan)->scanrelid)
            return find_new_keys(plan->locker, &update->resultRelInfo[i], list_nth(update->mt_updateColnosLists, i));
    }
    return (NewKeys){.has_unknown = true};
}

static void show(ScanState *node, Row row) {
    row_show(RelationGetRelid(node->ss_currentRelation), row.value, NULL, node->ss_ScanTupleSlot);
    node->ps.ps_ExprContext->ecxt_scantuple = node->ss_ScanTupleSlot;
}

static bool changes_keys(ScanState *node, const NewKeys *keys, Row row) {
    if (keys->is_exclusive || !keys->columns) return keys->is_exclusive;
    show(node, row);
    bool differs = false;
    foreach_int(number, keys->columns) {
        CompactAttribute *column = TupleDescCompactAttr(node->ss_ScanTupleSlot->tts_tupleDescriptor, number - 1);
        bool was_null;
        bool is_null;
        Datum old = slot_getattr(node->ss_ScanTupleSlot, number, &was_null);
        Datum new = ExecEvalExprSwitchContext(list_nth(keys->values, foreach_current_index(number)),
                                              node->ps.ps_ExprContext, &is_null);
        differs |= was_null != is_null || (!is_null && !datum_image_eq(old, new, column->attbyval, column->attlen));
    }
    ResetExprContext(node->ps.ps_ExprContext);
    return differs;
}

/* The conditions of a scan's indexes, if the executor tests the rows for them. */
static ExprState *recheck_of(const Cursor *cursor, ScanState *node) {
    if (IsA(node, BitmapHeapScanState)) return ((BitmapHeapScanState *)node)->bitmapqualorig;
    return IsA(node, IndexScanState) && !cursor->search.is_exact ? ((IndexScanState *)node)->indexqualorig : NULL;
}

static bool passes(const ScanPlan *plan, ScanState *scan, ExprState *recheck, const Row *row) {
    PlanState *node = &scan->ps;
    if (plan->prefilter && prefilter_count_rejected(plan->prefilter, row, 1)) return false;
    if (!recheck && !node->qual) return true;
    show(scan, *row);
    return ExecQualAndReset(recheck, node->ps_ExprContext) && ExecQualAndReset(node->qual, node->ps_ExprContext);
}

/* An index that drifts may name a row twice. */
static bool lock_distinct(Rows *rows, LockTupleMode mode) {
    if (rows->count == 0) return true;
    qsort(rows->rows, rows->count, sizeof(Row), compare_first_keys);
    rows->count = qunique(rows->rows, rows->count, sizeof(Row), compare_first_keys);
    return transaction_lock_rows(rows->rows, rows->count, mode, FLAG_NO_WAIT);
}

static void lock_if_free(Rows exclusive, Rows others, LockTupleMode mode) {
    if (lock_distinct(&exclusive, LockTupleExclusive) && !lock_distinct(&others, mode))
        transaction_give_back(exclusive.rows, exclusive.count);
}

void lock_rows_ahead(Cursor *cursor, Row *rows, int count) {
    const ScanPlan *plan = &cursor->plan;
    ScanState *node = plan->locker;
    if (!node || plan->expected_rows == 0 || count < LOCK_AHEAD_ROWS_MIN) return;
    if (lock_buffer_is_filling(plan->lock_buffer) || lock_buffer_keeps_order(plan->lock_buffer)) return;
    if (plan->keeping != KEEP_ROW && plan->keeping != KEEP_FOR_TRIGGERS) return;
    ExprState *recheck = recheck_of(cursor, node);
    if (!may_run_twice((Node *)node->ps.plan->qual) || (recheck && !may_run_twice((Node *)recheck->expr))) return;
    /* An expression may register callbacks with the node, so it lasts as long as the plan. */
    if (!cursor->plan.new_keys) {
        MemoryContext caller = MemoryContextSwitchTo(node->ps.state->es_query_cxt);
        cursor->plan.new_keys = palloc_object(NewKeys);
        *cursor->plan.new_keys = new_keys_of(plan);
        MemoryContextSwitchTo(caller);
    }
    Rows exclusive = {0};
    Rows others = {0};
    for (int i = 0; i < count; i++) {
        if (!rows[i].value.data) continue;
        if (!passes(plan, node, recheck, &rows[i])) {
            rows[i].value = NO_BYTES;
            InstrCountFiltered1(node, 1);
        } else if (!item_write_seen(buffer_find(rows[i].key), InvalidCommandId)) {
            rows_add(changes_keys(node, plan->new_keys, rows[i]) ? &exclusive : &others, rows[i]);
            if (others.count > 0 && plan->new_keys->has_unknown) return;
        }
    }
    if (!space_is_private(buffer_space(rows->key))) lock_if_free(exclusive, others, plan->mode);
}

enum { FIRST_FREE_ROWS_MAX = BOUND(64, 3) };

/* A condition that can fail, or that has effects, must not meet a row before the executor would show it one. */
static bool may_test_early(Node *condition) { return may_run_twice(condition) && !contain_leaked_vars(condition); }

/* Chooses the ascending rows to ask for, and notes their positions. Returns their count. */
static int choose_candidates(Cursor *cursor, Row *rows, int count, int wanted, int *positions) {
    ScanState *node = cursor->plan.skipper;
    ExprState *recheck = recheck_of(cursor, node);
    Node *conditions = (Node *)list_make2(node->ps.plan->qual, recheck ? recheck->expr : NULL);
    if (!may_run_twice(conditions)) return 0;
    if (!may_test_early(conditions)) count = 1;
    int chosen = 0;
    for (int i = 0; i < count && chosen < wanted; i++) {
        if (rows[i].value.length == 0) continue;
        if (buffer_find(rows[i].key) ||
            (chosen > 0 && bytes_compare(rows[positions[chosen - 1]].key, rows[i].key) >= 0))
            break;
        if (passes(&cursor->plan, node, recheck, &rows[i])) {
            positions[chosen++] = i;
        } else {
            rows[i].value = NO_BYTES;
            InstrCountFiltered1(node, 1);
        }
    }
    return chosen;
}

/* Locks the first `wanted` free ones of the chosen rows. Returns how many of them it has judged, and 0 after a refusal. */
static int lock_candidates(Cursor *cursor, Row *rows, const int *positions, int chosen, int wanted, int *locked_count) {
    Row *asked = palloc_array(Row, chosen);
    for (int i = 0; i < chosen; i++) asked[i] = rows[positions[i]];
    claims_settle();
    if (!transaction_lock_first_free(asked, chosen, cursor->plan.mode, wanted)) return 0;
    Rows strangers = {0};
    int judged = 0;
    for (; judged < chosen && *locked_count < wanted; judged++) {
        Row *row = &rows[positions[judged]];
        Bytes stored = asked[judged].value;
        *locked_count += stored.length > 0;
        if (stored.length > 0 && !row_lives_in(*row, stored)) rows_add(&strangers, asked[judged]);
        /* A row that has moved has an empty value. It stays, since the executor has an error for it. */
        if (stored.data) continue;
        row->value = NO_BYTES;
    }
    transaction_give_back(strangers.rows, strangers.count);
    return judged;
}

/* A worker asks for about twice as many rows as it last had to pass, so that a lone one pays for no batch. */
static int lock_one_free(Cursor *cursor, Row *rows, int count) {
    static int offered = 1;
    int positions[FIRST_FREE_ROWS_MAX];
    int chosen = choose_candidates(cursor, rows, count, offered, positions);
    int locked_count = 0;
    int judged = chosen > 0 ? lock_candidates(cursor, rows, positions, chosen, 1, &locked_count) : 0;
    if (judged == 0) return 1;
    offered = Min(locked_count == 0 ? Max(offered, 4 * chosen) : 2 * judged - 1, FIRST_FREE_ROWS_MAX);
    return positions[judged - 1] + 1;
}

/* The lock buffer can try only as many rows as the plan still wants, which takes many rounds behind other workers' rows.
 * The scan's page may have more candidates than that. If it hasn't, the buffer does as well, and gets the whole page.
 */
static int lock_many_free(Cursor *cursor, Row *rows, int count, int wanted) {
    if (count <= wanted) return count;
    int *positions = palloc_array(int, count);
    int chosen = choose_candidates(cursor, rows, count, count, positions);
    int judged = chosen > wanted ? lock_candidates(cursor, rows, positions, chosen, wanted, &(int){0}) : 0;
    return judged == 0 ? count : positions[judged - 1] + 1;
}

int lock_first_free(Cursor *cursor, Row *rows, int count) {
    if (IsolationUsesXactSnapshot() || cursor->source || space_is_private(buffer_space(rows->key))) return count;
    int wanted = lock_buffer_wanted_rows(cursor->plan.lock_buffer);
    bool is_single = wanted == 1 && !lock_buffer_is_filling(cursor->plan.lock_buffer);
    return is_single ? lock_one_free(cursor, rows, count) : lock_many_free(cursor, rows, count, wanted);
}
