/* Gives COPY's identity columns the numbers of their sequences' leaders.
 *
 * PostgreSQL compiles COPY's defaults past all hooks, and would count on this server's page. So this file takes the
 * place of DoCopy, with the same checks, and replaces these defaults before the first row.
 */

#include "counted_copy.h"

#include "../catalog/counted_sequences.h"

#include "access/sysattr.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "commands/copyfrom_internal.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_clause.h"
#include "parser/parse_collate.h"
#include "parser/parse_relation.h"
#include "rewrite/rewriteHandler.h"
#include "utils/acl.h"
#include "utils/rel.h"
#include "utils/rls.h"

static bool has_option(const CopyStmt *copy, const char *name) {
    foreach_node(DefElem, option, copy->options) {
        if (strcmp(option->defname, name) == 0) return true;
    }
    return false;
}

static bool is_numbered(const CopyStmt *copy, Form_pg_attribute column) {
    if (!column->attidentity || column->attisdropped) return false;
    return has_option(copy, "default") ||
           (copy->attlist && !list_member(copy->attlist, makeString(NameStr(column->attname))));
}

static bool may_read_source(const CopyStmt *copy) {
    Oid role = copy->is_program ? ROLE_PG_EXECUTE_SERVER_PROGRAM : ROLE_PG_READ_SERVER_FILES;
    return !copy->filename || has_privs_of_role(GetUserId(), role);
}

/* PostgreSQL refuses a table with a policy. That error is left to it, since a missing right comes first. */
static bool needs_numbers(const CopyStmt *copy, Relation table) {
    if (RelationUsesLocalBuffers(table) || check_enable_rls(RelationGetRelid(table), InvalidOid, true) == RLS_ENABLED)
        return false;
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        if (is_numbered(copy, TupleDescAttr(RelationGetDescr(table), i))) return true;
    }
    return false;
}

/* COPY filters a row before it computes the generated columns, so a condition can't use these. */
static void check_columns_of(Node *condition, Relation table) {
    Bitmapset *used = NULL;
    pull_varattnos(condition, 1, &used);
    bool uses_all = bms_is_member(InvalidAttrNumber - FirstLowInvalidHeapAttributeNumber, used);
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), i);
        if (column->attgenerated && (uses_all || bms_is_member(i + 1 - FirstLowInvalidHeapAttributeNumber, used)))
            ereport(ERROR, errcode(ERRCODE_INVALID_COLUMN_REFERENCE),
                    errmsg("generated columns are not supported in COPY FROM WHERE conditions"),
                    errdetail("Column \"%s\" is a generated column.", NameStr(column->attname)));
    }
}

/* Returns the statement's WHERE in the form that BeginCopyFrom takes. */
static Node *analyze_condition(const CopyStmt *copy, ParseState *state, ParseNamespaceItem *item, Relation table) {
    if (!copy->whereClause) return NULL;
    addNSItemToQuery(state, item, false, true, true);
    Node *condition = transformWhereClause(state, copy->whereClause, EXPR_KIND_COPY_WHERE, "WHERE");
    assign_expr_collations(state, condition);
    check_columns_of(condition, table);
    return (Node *)make_ands_implicit(canonicalize_qual((Expr *)eval_const_expressions(NULL, condition), false));
}

static uint64 copy_rows(const CopyStmt *copy, ParseState *state, Relation table) {
    ParseNamespaceItem *item = addRangeTableEntryForRelation(state, table, RowExclusiveLock, NULL, false, false);
    RTEPermissionInfo *rights = item->p_perminfo;
    rights->requiredPerms = ACL_INSERT;
    Node *condition = analyze_condition(copy, state, item, table);
    foreach_int(column, CopyGetAttnums(RelationGetDescr(table), table, copy->attlist)) rights->insertedCols =
        bms_add_member(rights->insertedCols, column - FirstLowInvalidHeapAttributeNumber);
    ExecCheckPermissions(state->p_rtable, list_make1(rights), true);
    PreventCommandIfReadOnly("COPY FROM");
    CopyFromState running =
        BeginCopyFrom(state, table, condition, copy->filename, copy->is_program, NULL, copy->attlist, copy->options);
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        if (is_numbered(copy, TupleDescAttr(RelationGetDescr(table), i)))
            running->defexprs[i] = ExecInitExpr((Expr *)sequences_with_calls(build_column_default(table, i + 1)), NULL);
    }
    uint64 count = CopyFrom(running);
    EndCopyFrom(running);
    return count;
}

bool counted_copy_run(Node *statement, const char *text, QueryCompletion *completion) {
    if (!IsA(statement, CopyStmt) || !((CopyStmt *)statement)->is_from) return false;
    const CopyStmt *copy = (CopyStmt *)statement;
    /* PostgreSQL raises that error, before it looks at the table. */
    if (!may_read_source(copy)) return false;
    Relation table = table_openrv(copy->relation, RowExclusiveLock);
    bool is_counted = needs_numbers(copy, table);
    if (is_counted) {
        ParseState *state = make_parsestate(NULL);
        state->p_sourcetext = text;
        uint64 count = copy_rows(copy, state, table);
        if (completion) SetQueryCompletion(completion, CMDTAG_COPY, count);
        CommandCounterIncrement();
    }
    table_close(table, NoLock);
    return is_counted;
}
