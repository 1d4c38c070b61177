/* Gives all servers their sequences' numbers from one counter.
 *
 * If each server counted on its own page, two would give the same number. So the leader of the sequence's key counts
 * (counters.c). PostgreSQL's own nextval must still run, since it checks rights and keeps currval. A backend therefore
 * sets the page so that PostgreSQL gives the leader's number next, and afterwards so that a reader finds the leader's
 * value. It holds a lock meanwhile, or a second backend would take the number that the first has put there.
 */

#include "counted_sequences.h"

#include "../base/builtins.h"
#include "../format/catalog_keys.h"
#include "sequences.h"

#include "access/htup_details.h"
#include "access/relation.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_sequence.h"
#include "catalog/pg_type.h"
#include "commands/sequence.h"
#include "common/int.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/planner.h"
#include "parser/parse_coerce.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

/* As many as PostgreSQL logs in advance. */
enum { LOGGED_NUMBERS = 32 };

static planner_hook_type next_planner;

static bool is_counted(Relation relation) {
    return relation->rd_rel->relkind == RELKIND_SEQUENCE && sequence_is_in_store(relation);
}

/* PostgreSQL first uses up what it has cached. At the sequence's end it raises its own error. */
static int64 give_counted(Relation sequence) {
    NextNumber taken = counter_take(sequence);
    int64 next = taken.number, last;
    bool has_next = !taken.is_past_end;
    HeapTuple row = SearchSysCache1(SEQRELID, ObjectIdGetDatum(RelationGetRelid(sequence)));
    if (!row) elog(ERROR, "cache lookup failed for sequence %u", RelationGetRelid(sequence));
    bool has_last = has_next && !pg_sub_s64_overflow(next, ((Form_pg_sequence)GETSTRUCT(row))->seqincrement, &last);
    ReleaseSysCache(row);
    sequence_lock_value(sequence);
    SequenceValue after = taken.was_cached ? sequence_read_page(sequence) : (SequenceValue){taken.last_value, true};
    sequence_set_page(sequence, has_last ? (SequenceValue){last, true} : (SequenceValue){next, !has_next},
                      LOGGED_NUMBERS);
    while (nextval_internal(RelationGetRelid(sequence), false) != next || !has_next) CHECK_FOR_INTERRUPTS();
    /* A transaction that has locked the sequence already may go on to copy the page. */
    sequence_set_page(sequence, after, 0);
    sequence_unlock_value(sequence);
    return next;
}

/* PostgreSQL's own call raises the errors. */
int64 sequence_next(Oid oid, bool checks_rights) {
    Relation sequence = try_relation_open(oid, RowExclusiveLock);
    bool may_count = sequence && is_counted(sequence) && !XactReadOnly && !IsInParallelMode() &&
                     (!checks_rights || pg_class_aclcheck(oid, GetUserId(), ACL_USAGE | ACL_UPDATE) == ACLCHECK_OK);
    int64 value = may_count ? give_counted(sequence) : nextval_internal(oid, checks_rights);
    if (sequence) relation_close(sequence, NoLock);
    return value;
}

Datum sequence_nextval(PG_FUNCTION_ARGS) {
    Node *call = fcinfo->flinfo ? fcinfo->flinfo->fn_expr : NULL;
    bool is_identity = call && IsA(call, FuncExpr) && ((FuncExpr *)call)->funcformat == COERCE_SQL_SYNTAX;
    PG_RETURN_INT64(sequence_next(PG_GETARG_OID(0), !is_identity));
}

Datum sequence_nextval_by_name(PG_FUNCTION_ARGS) {
    PG_RETURN_INT64(sequence_next(DatumGetObjectId(text_regclass(fcinfo)), true));
}

static bool has_identity(Node *node, void *context) {
    if (!node) return false;
    if (IsA(node, Query)) return query_tree_walker((Query *)node, has_identity, context, 0);
    return IsA(node, NextValueExpr) || expression_tree_walker(node, has_identity, context);
}

/* An identity column needs no right on its sequence. Its call has a format that the parser never gives to nextval. */
static Node *with_nextval_calls(Node *node, void *context) {
    if (!node) return NULL;
    if (IsA(node, Query)) return (Node *)query_tree_mutator((Query *)node, with_nextval_calls, context, 0);
    if (!IsA(node, NextValueExpr)) return expression_tree_mutator(node, with_nextval_calls, context);
    NextValueExpr *identity = (NextValueExpr *)node;
    Const *sequence =
        makeConst(REGCLASSOID, -1, InvalidOid, sizeof(Oid), ObjectIdGetDatum(identity->seqid), false, true);
    FuncExpr *call = makeFuncExpr(F_NEXTVAL, INT8OID, list_make1(sequence), InvalidOid, InvalidOid, COERCE_SQL_SYNTAX);
    return coerce_type(NULL, (Node *)call, INT8OID, identity->typeId, -1, COERCION_ASSIGNMENT, COERCE_IMPLICIT_CAST,
                       -1);
}

Node *sequences_with_calls(Node *expression) { return with_nextval_calls(expression, NULL); }

static PlannedStmt *plan(Query *query, const char *text, int options, ParamListInfo parameters) {
    bool may_write = query->commandType != CMD_SELECT || query->hasModifyingCTE || query->querySource != QSRC_ORIGINAL;
    if (may_write && has_identity((Node *)query, NULL)) query = (Query *)with_nextval_calls((Node *)query, NULL);
    return next_planner(query, text, options, parameters);
}

void sequence_refresh(Oid oid) {
    if (get_rel_relkind(oid) != RELKIND_SEQUENCE) return;
    Relation sequence = RelationIdGetRelation(oid);
    if (is_counted(sequence)) {
        SequenceValue value = counter_read(sequence);
        sequence_lock_value(sequence);
        sequence_set_page(sequence, value, 0);
        sequence_unlock_value(sequence);
    }
    RelationClose(sequence);
}

static TupleTableSlot *fetch_from_leader(ScanState *node) {
    Relation sequence = node->ss_currentRelation;
    EState *state = node->ps.state;
    TupleTableSlot *slot = node->ss_ScanTupleSlot;
    if (!node->ss_currentScanDesc) node->ss_currentScanDesc = table_beginscan(sequence, state->es_snapshot, 0, NULL);
    if (!table_scan_getnextslot(node->ss_currentScanDesc, state->es_direction, slot)) return NULL;
    Form_pg_sequence_data copy = (Form_pg_sequence_data)GETSTRUCT(ExecFetchSlotHeapTuple(slot, true, NULL));
    SequenceValue value = counter_read(sequence);
    copy->last_value = value.last_value;
    copy->is_called = value.is_called;
    return slot;
}

static bool recheck_nothing(ScanState *node, TupleTableSlot *slot) { return true; }

static TupleTableSlot *scan_counted(PlanState *node) {
    return ExecScan((ScanState *)node, fetch_from_leader, recheck_nothing);
}

/* A sequence has no snapshot, so a scan shows its value at the time of the fetch. */
static bool redirect_scans(PlanState *node, void *context) {
    if (IsA(node, SeqScanState) && is_counted(((ScanState *)node)->ss_currentRelation))
        ExecSetExecProcNode(node, scan_counted);
    return planstate_tree_walker(node, redirect_scans, context);
}

/* A fetch by ctid, as in the recheck of an updated row, still reads the page. */
void sequences_prepare_query(QueryDesc *query) {
    bool has_sequences = false;
    for (Index i = 0; i < query->estate->es_range_table_size; i++) {
        Relation relation = query->estate->es_relations[i];
        if (!relation || !is_counted(relation)) continue;
        sequence_refresh(RelationGetRelid(relation));
        has_sequences = true;
    }
    if (has_sequences) redirect_scans(query->planstate, NULL);
}

void sequences_after_statement(Node *statement) {
    if (IsA(statement, AlterSeqStmt))
        counter_forget(RangeVarGetRelid(((AlterSeqStmt *)statement)->sequence, NoLock, true));
    if (!IsA(statement, DiscardStmt)) return;
    DiscardMode target = ((DiscardStmt *)statement)->target;
    if (target == DISCARD_SEQUENCES || target == DISCARD_ALL) counters_discard();
}

/* pg_dump must not find a number that another backend has just set for itself. */
static Datum read_value(FunctionCallInfo fcinfo, PGFunction original) {
    Relation sequence = try_relation_open(PG_GETARG_OID(0), RowExclusiveLock);
    bool is_locked = sequence && is_counted(sequence);
    if (is_locked) sequence_lock_value(sequence);
    if (is_locked) sequence_refresh(PG_GETARG_OID(0));
    Datum result = original(fcinfo);
    if (is_locked) sequence_unlock_value(sequence);
    if (sequence) relation_close(sequence, NoLock);
    return result;
}

static Datum last_value(PG_FUNCTION_ARGS) { return read_value(fcinfo, pg_sequence_last_value); }

static Datum sequence_data(PG_FUNCTION_ARGS) { return read_value(fcinfo, pg_get_sequence_data); }

Datum sequence_setval(PG_FUNCTION_ARGS) {
    /* Another backend may be about to take the number that it has put into the page, so setval waits for its turn. */
    LockRelationOid(PG_GETARG_OID(0), RowExclusiveLock);
    LockDatabaseObject(SequenceRelationId, PG_GETARG_OID(0), 0, ExclusiveLock);
    Datum value = PG_NARGS() == 2 ? setval_oid(fcinfo) : setval3_oid(fcinfo);
    UnlockDatabaseObject(SequenceRelationId, PG_GETARG_OID(0), 0, ExclusiveLock);
    Relation sequence = relation_open(PG_GETARG_OID(0), NoLock);
    if (is_counted(sequence)) {
        counter_forget(PG_GETARG_OID(0));
        sequence_store_value(sequence, PG_GETARG_INT64(1), PG_NARGS() == 2 || PG_GETARG_BOOL(2));
    }
    relation_close(sequence, NoLock);
    return value;
}

/* A sequence's key has only its ceiling, so a copy of the database asks the leader for the exact value. */
Bytes sequence_copied_value(Oid template, Pair pair) {
    RelFileNumber sequence = catalog_number_of_key(pair.key, KEY_SEQUENCE);
    return RelFileNumberIsValid(sequence) ? counter_encode(counter_read_in(template, sequence)) : pair.value;
}

void counted_sequences_init(void) {
    next_planner = planner_hook ? planner_hook : standard_planner;
    planner_hook = plan;
    builtin_replace(F_NEXTVAL, sequence_nextval);
    builtin_replace(F_SETVAL_REGCLASS_INT8, sequence_setval);
    builtin_replace(F_SETVAL_REGCLASS_INT8_BOOL, sequence_setval);
    builtin_replace(F_PG_SEQUENCE_LAST_VALUE, last_value);
    builtin_replace(F_PG_GET_SEQUENCE_DATA, sequence_data);
}
