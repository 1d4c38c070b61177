/* The hooks around plans and utility statements. */

#include "statement.h"

#include "advice.h"
#include "builds.h"
#include "claims.h"
#include "large_objects.h"
#include "ourodb.h"

#include "executor/executor.h"
#include "tcop/pquery.h"

static Statement no_statement;
Statement *current_statement = &no_statement;

static ExecutorStart_hook_type next_start;
static ExecutorRun_hook_type next_run;
static ExecutorFinish_hook_type next_finish;

static bool is_opening_cursor(void) {
    return ActivePortal && ActivePortal->status == PORTAL_DEFINED && ActivePortal->name[0] != '\0';
}

static void on_start(QueryDesc *query, int flags) {
    transaction_fix_moment();
    next_start(query, flags);
    if (flags & EXEC_FLAG_EXPLAIN_ONLY) return;
    large_objects_prepare_query(query);
    bool has_scans = advice_give(query);
    /* A cursor shows the rows of the time when it was opened. */
    if (is_opening_cursor() && (has_scans || current_statement->utility)) view_fix(view_of(query->estate->es_snapshot));
}

static Statement statement_of(QueryDesc *query) {
    return (Statement){.outer = current_statement, .memory = query->estate->es_query_cxt, .keeping = KEEP_IDENTITY};
}

static void on_run(QueryDesc *query, ScanDirection direction, uint64 count) {
    Statement statement = statement_of(query);
    statement.defers_claims = true;
    current_statement = &statement;
    PG_TRY();
    {
        next_run(query, direction, count);
        claims_settle();
    }
    PG_FINALLY();
    {
        current_statement = statement.outer;
    }
    PG_END_TRY();
}

static void on_finish(QueryDesc *query) {
    Statement statement = statement_of(query);
    current_statement = &statement;
    PG_TRY();
    {
        next_finish(query);
    }
    PG_FINALLY();
    {
        current_statement = statement.outer;
    }
    PG_END_TRY();
}

void statement_run_utility(PlannedStmt *planned, const char *text, bool is_read_only, ProcessUtilityContext context,
                           ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
                           QueryCompletion *completion) {
    Node *utility = planned->utilityStmt;
    Statement statement = {.outer = current_statement, .utility = utility, .memory = CurrentMemoryContext};
    statement.kind = nodeTag(utility);
    statement.defers_claims = IsA(utility, CopyStmt);
    if (PlannedStmtRequiresSnapshot(planned)) transaction_fix_moment();
    current_statement = &statement;
    PG_TRY();
    {
        standard_ProcessUtility(planned, text, is_read_only, context, parameters, environment, receiver, completion);
        claims_settle();
        if (statement.batch_memory) MemoryContextDelete(statement.batch_memory);
        if (statement_is(T_AlterTableStmt)) build_after_alter((AlterTableStmt *)utility);
    }
    PG_FINALLY();
    {
        current_statement = statement.outer;
    }
    PG_END_TRY();
}

void statement_init(void) {
    next_start = ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
    next_run = ExecutorRun_hook ? ExecutorRun_hook : standard_ExecutorRun;
    next_finish = ExecutorFinish_hook ? ExecutorFinish_hook : standard_ExecutorFinish;
    ExecutorStart_hook = on_start;
    ExecutorRun_hook = on_run;
    ExecutorFinish_hook = on_finish;
}
