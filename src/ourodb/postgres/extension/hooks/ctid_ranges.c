/* Answers clients that copy a table out in ranges of ctid.
 *
 * Rows lie on no page, so ranges of ctid are refused. But in a binary COPY of a query, the piece
 * `ctid BETWEEN '(a,0)' AND '(b,0)'` that begins at page 0 has all rows, and the other pieces have none.
 */

#include "ctid_ranges.h"

#include "../base/relations.h"
#include "../transaction/statement.h"

#include "access/relation.h"
#include "access/sysattr.h"
#include "commands/defrem.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/planner.h"
#include "utils/fmgroids.h"

static planner_hook_type next_planner;

static bool copies_stored_table(const Query *query) {
    if (!statement_is(T_CopyStmt) || query->commandType != CMD_SELECT || list_length(query->rtable) != 1) return false;
    CopyStmt *copy = (CopyStmt *)current_statement->utility;
    RangeTblEntry *entry = linitial(query->rtable);
    if (!copy->query || entry->rtekind != RTE_RELATION) return false;
    Relation table = relation_open(entry->relid, NoLock);
    bool is_stored = table_is_stored(table);
    relation_close(table, NoLock);
    foreach_node(DefElem, option, copy->options) {
        if (strcmp(option->defname, "format") == 0) return is_stored && strcmp(defGetString(option), "binary") == 0;
    }
    return false;
}

/* The page with whose start a condition compares the ctid, or -1. */
static int64 page_of(Node *condition, Oid comparison) {
    if (!IsA(condition, OpExpr) || ((OpExpr *)condition)->opfuncid != comparison) return -1;
    Var *column = (Var *)get_leftop(condition);
    Const *bound = (Const *)get_rightop(condition);
    if (!IsA(column, Var) || column->varattno != SelfItemPointerAttributeNumber) return -1;
    if (!IsA(bound, Const) || bound->constisnull) return -1;
    ItemPointer ctid = DatumGetItemPointer(bound->constvalue);
    return ctid->ip_posid == 0 ? (int64)ItemPointerGetBlockNumberNoCheck(ctid) : -1;
}

static Node *without_piece(Node *condition) {
    if (!is_andclause(condition)) return condition;
    List *parts = ((BoolExpr *)condition)->args;
    int64 first = page_of(linitial(parts), F_TIDGE);
    if (list_length(parts) == 2 && first >= 0 && page_of(lsecond(parts), F_TIDLE) > first)
        return makeBoolConst(first == 0, false);
    ListCell *part;
    foreach(part, parts) lfirst(part) = without_piece(lfirst(part));
    return condition;
}

static PlannedStmt *on_plan(Query *query, const char *text, int options, ParamListInfo parameters) {
    if (copies_stored_table(query)) query->jointree->quals = without_piece(query->jointree->quals);
    return next_planner(query, text, options, parameters);
}

void ctid_ranges_init(void) {
    next_planner = planner_hook ? planner_hook : standard_planner;
    planner_hook = on_plan;
}
