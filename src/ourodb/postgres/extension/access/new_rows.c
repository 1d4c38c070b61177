/* Takes the columns of an INSERT's coming rows from look_ahead.c, and computes from them as the executor will.
 *
 * Each partition has its own order of columns, its own generated columns and its own indexes. So a row is routed first,
 * and then meets only its own partition's expressions.
 *
 * PostgreSQL may never compute an expression for a row: an upsert's row that conflicts in one index doesn't come to the
 * next. An error here must therefore not end the statement, but only an abort cleans up after a user's function. So
 * expressions run in a subtransaction. A row that fails in it gets no result, and raises the error itself if it gets there.
 */

#include "new_rows.h"

#include "../write/unique_checks.h"
#include "look_ahead.h"

#include "access/table.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "partitioning/partdesc.h"
#include "rewrite/rewriteHandler.h"
#include "storage/lmgr.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"
#include "utils/resowner.h"

/* Turns a table's expressions into some whose variables are parameters, numbered like the columns of the target. */
typedef struct {
    Relation target;
    Relation table;
    Bitmapset *numbers; /* The parameters so far. */
} Translation;

/* One call of new_rows_compute. */
typedef struct {
    NewRows *rows;
    Bitmapset *numbers;
    List *conditions;
    List *expressions;
    List *positions;
    int done_count; /* Of the positions. */
    List *results;
} Computation;

static Relation target_of(const NewRows *rows) { return rows->node->resultRelInfo->ri_RelationDesc; }

Node *column_reference(TupleDesc columns, AttrNumber number) {
    Form_pg_attribute column = TupleDescAttr(columns, number - 1);
    return (Node *)makeVar(1, number, column->atttypid, column->atttypmod, column->attcollation, 0);
}

static Node *whole_row(Relation table) {
    TupleDesc columns = RelationGetDescr(table);
    RowExpr *row = makeNode(RowExpr);
    row->row_typeid = table->rd_rel->reltype;
    for (int i = 0; i < columns->natts; i++) {
        bool is_dropped = TupleDescAttr(columns, i)->attisdropped;
        row->args = lappend(row->args, is_dropped ? (Node *)makeNullConst(INT4OID, -1, InvalidOid)
                                                  : column_reference(columns, i + 1));
    }
    return (Node *)row;
}

static Node *translate(Node *part, Translation *translation) {
    if (!part || !IsA(part, Var)) return expression_tree_mutator(part, translate, translation);
    Relation table = translation->table;
    AttrNumber number = ((Var *)part)->varattno;
    if (number == InvalidAttrNumber) return translate(whole_row(table), translation);
    /* That is the only system column that a generated column may use. */
    if (number == TableOidAttributeNumber)
        return (Node *)makeConst(OIDOID, -1, InvalidOid, sizeof(Oid), ObjectIdGetDatum(RelationGetRelid(table)), false,
                                 true);
    Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), number - 1);
    /* The plan has a null for a generated column. */
    if (column->attgenerated)
        return translate((Node *)expression_planner((Expr *)build_column_default(table, number)), translation);
    Param *parameter = makeNode(Param);
    parameter->paramkind = PARAM_EXEC;
    parameter->paramid = table == translation->target
                             ? number
                             : get_attnum(RelationGetRelid(translation->target), NameStr(column->attname));
    parameter->paramtype = column->atttypid;
    parameter->paramtypmod = column->atttypmod;
    parameter->paramcollid = column->attcollation;
    translation->numbers = bms_add_member(translation->numbers, parameter->paramid);
    return (Node *)parameter;
}

/* Constants alone show no rows, so each look repeats the columns of the earlier ones. */
static void fetch_columns(NewRows *rows, const Bitmapset *numbers) {
    if (rows->count == 0 || bms_is_subset(numbers, rows->numbers)) return;
    rows->numbers = bms_add_members(rows->numbers, numbers);
    List *outputs = outerPlanState(rows->node)->plan->targetlist;
    List *inputs = NIL;
    for (int number = -1; (number = bms_next_member(rows->numbers, number)) >= 0;)
        inputs = lappend(inputs, makeVarFromTargetEntry(OUTER_VAR, list_nth(outputs, number - 1)));
    Coming coming = look_ahead(rows->root, &rows->node->ps, inputs, rows->count);
    rows->columns = palloc0_array(NullableDatum *, list_length(outputs) + 1);
    rows->is_unseen = coming.count == 0;
    for (int i = 0; i < list_length(inputs) && !rows->is_unseen; i++) {
        rows->columns[list_nth_node(Var, inputs, i)->varattno] = coming.columns[i];
        rows->is_unseen = !coming.columns[i];
    }
    new_rows_limit(rows, rows->is_unseen ? 0 : coming.count);
}

void new_rows_look(NewRows *rows, Relation table, List *expressions) {
    Translation translation = {target_of(rows), .table = table};
    translate((Node *)expressions, &translation);
    if (translation.numbers) fetch_columns(rows, translation.numbers);
    else rows->count = 0;
}

static Sought *compute_row(NewRows *rows, int position, List *expressions, ExprContext *context) {
    Sought *result = sought_create(position, list_length(expressions));
    foreach_ptr(ExprState, expression, expressions) {
        int i = foreach_current_index(expression);
        bool is_null;
        result->values[i] = ExecEvalExprSwitchContext(expression, context, &is_null);
        if (is_null) result->nulls = bms_add_member(result->nulls, i);
        if (is_null || IsA(expression->expr, Param)) continue;
        int16 length;
        bool is_by_value;
        get_typlenbyval(exprType((Node *)expression->expr), &length, &is_by_value);
        result->values[i] = datumCopy(result->values[i], is_by_value, length);
        rows->computed_bytes += datumGetSize(result->values[i], is_by_value, length);
    }
    if (rows->computed_bytes > PREFETCH_BYTES_MAX) new_rows_limit(rows, position + 1);
    return result;
}

static bool is_finished(const Computation *work) {
    return work->done_count == list_length(work->positions) ||
           list_nth_int(work->positions, work->done_count) >= work->rows->count;
}

/* An error may leave an expression's state in any condition, so each call makes its own. */
static void compute_rest(Computation *work) {
    NewRows *rows = work->rows;
    ExprState *condition = ExecInitQual(work->conditions, NULL);
    List *expressions = ExecInitExprList(work->expressions, NULL);
    ExprContext *context = CreateStandaloneExprContext();
    ParamExecData *values = palloc0_array(ParamExecData, RelationGetNumberOfAttributes(target_of(rows)) + 1);
    context->ecxt_param_exec_vals = values;
    for (; !is_finished(work); work->done_count++) {
        CHECK_FOR_INTERRUPTS();
        int position = list_nth_int(work->positions, work->done_count);
        for (int number = -1; (number = bms_next_member(work->numbers, number)) >= 0;) {
            NullableDatum input = rows->columns[number][position];
            values[number] = (ParamExecData){NULL, input.value, input.isnull};
        }
        if (ExecQual(condition, context))
            work->results = lappend(work->results, compute_row(rows, position, expressions, context));
        ResetExprContext(context);
    }
    FreeExprContext(context, true);
}

/* Whether an error tells of the session or the cluster. A function's own errors can have any other code. */
static bool is_of_circumstances(int code) {
    switch (ERRCODE_TO_CATEGORY(code)) {
    case ERRCODE_CONNECTION_EXCEPTION:
    case ERRCODE_TRANSACTION_ROLLBACK:
    case ERRCODE_INSUFFICIENT_RESOURCES:
    case ERRCODE_OPERATOR_INTERVENTION:
    case ERRCODE_SYSTEM_ERROR: return true;
    default: return code == ERRCODE_LOCK_NOT_AVAILABLE;
    }
}

/* Goes on up to the first row that fails, and skips that row. */
static void compute_in_subtransaction(Computation *work) {
    MemoryContext caller = CurrentMemoryContext;
    ResourceOwner owner = CurrentResourceOwner;
    BeginInternalSubTransaction(NULL);
    MemoryContextSwitchTo(caller);
    PG_TRY();
    {
        compute_rest(work);
        ReleaseCurrentSubTransaction();
    }
    PG_CATCH();
    {
        MemoryContextSwitchTo(caller);
        ErrorData *error = CopyErrorData();
        FlushErrorState();
        RollbackAndReleaseCurrentSubTransaction();
        MemoryContextSwitchTo(caller);
        CurrentResourceOwner = owner;
        if (is_of_circumstances(error->sqlerrcode) || is_finished(work)) ReThrowError(error);
        FreeErrorData(error);
        work->done_count++;
    }
    PG_END_TRY();
    MemoryContextSwitchTo(caller);
    CurrentResourceOwner = owner;
}

static bool may_fail(const Computation *work) {
    foreach_ptr(Node, expression, work->expressions) {
        if (!IsA(expression, Param)) return true;
    }
    return work->conditions != NIL;
}

List *new_rows_compute(NewRows *rows, Relation table, List *positions, List *conditions, List *expressions) {
    Translation translation = {target_of(rows), .table = table};
    /* It changes between PG_TRY and an error, so it can't be a local variable. */
    Computation *work = palloc_object(Computation);
    *work = (Computation){rows, .positions = positions};
    work->conditions = (List *)translate((Node *)conditions, &translation);
    work->expressions = (List *)translate((Node *)expressions, &translation);
    work->numbers = translation.numbers;
    fetch_columns(rows, work->numbers);
    if (!may_fail(work)) compute_rest(work);
    /* The duplicate of an earlier row is no error of the subtransaction. */
    else claims_settle();
    while (!is_finished(work)) compute_in_subtransaction(work);
    return work->results;
}

static List *partition_key_expressions(Relation table) {
    PartitionKey key = RelationGetPartitionKey(table);
    List *expressions = NIL;
    for (int i = 0, computed = 0; i < key->partnatts; i++) {
        AttrNumber number = key->partattrs[i];
        expressions =
            lappend(expressions, number != InvalidAttrNumber ? column_reference(RelationGetDescr(table), number)
                                                             : list_nth(key->partexprs, computed++));
    }
    return expressions;
}

/* Returns the positions of each partition's rows. */
static List **sort_rows(NewRows *rows, Relation table, PartitionDesc partitions, List *positions) {
    List **lists = palloc0_array(List *, partitions->nparts);
    List *keys = new_rows_compute(rows, table, positions, NIL, partition_key_expressions(table));
    foreach_int(position, positions) {
        int i = foreach_current_index(position);
        Sought *key = i < list_length(keys) ? list_nth(keys, i) : NULL;
        int partition = key && key->row == position ? partition_of_row(table, partitions, key) : -1;
        if (partition < 0) {
            new_rows_limit(rows, position);
            break;
        }
        lists[partition] = lappend_int(lists[partition], position);
    }
    return lists;
}

/* An open table keeps the description of its partitions. */
static void route(NewRows *rows, Relation table, List *positions, TableVisitor visit, void *context) {
    check_stack_depth();
    if (table->rd_rel->relkind != RELKIND_PARTITIONED_TABLE) {
        visit(table, positions, context);
        return;
    }
    PartitionDesc partitions = RelationGetPartitionDesc(table, true);
    List **lists = sort_rows(rows, table, partitions, positions);
    for (int i = 0; i < partitions->nparts; i++) {
        if (!lists[i] || linitial_int(lists[i]) >= rows->count) continue;
        Oid oid = partitions->oids[i];
        Relation partition = ConditionalLockRelationOid(oid, RowExclusiveLock) ? try_table_open(oid, NoLock) : NULL;
        if (!partition) {
            new_rows_limit(rows, linitial_int(lists[i]));
            continue;
        }
        route(rows, partition, lists[i], visit, context);
        table_close(partition, NoLock);
    }
}

void new_rows_route(NewRows *rows, TableVisitor visit, void *context) {
    List *positions = NIL;
    for (int position = 0; position < rows->count; position++) positions = lappend_int(positions, position);
    if (positions) route(rows, target_of(rows), positions, visit, context);
}
