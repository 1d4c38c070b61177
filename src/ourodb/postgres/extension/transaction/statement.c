/* Keeps the running statement, which PostgreSQL passes to no access method. executor_hooks.c sets it. */

#include "statement.h"

#include "commands/copyfrom_internal.h"
#include "miscadmin.h"

static Statement no_statement;
Statement *current_statement = &no_statement;

static bool is_foreign_key_query_under(const Statement *outer) {
    return InNoForceRLSOperation() && !(outer && outer->security_context & SECURITY_NOFORCE_RLS);
}

bool statement_is_plain_query(void) {
    PlanState *plan = current_statement->plan;
    return current_statement->outer == &no_statement && plan && plan->state->es_plannedstmt->commandType == CMD_SELECT;
}

bool statement_is_of_foreign_key(void) { return is_foreign_key_query_under(current_statement->outer); }

bool statement_starts_query_of_foreign_key(void) { return is_foreign_key_query_under(current_statement); }

/* Returns the state of the running COPY FROM, or NULL. PostgreSQL doesn't pass that state to access methods. But it is
 * the argument of COPY's error context callback, so take it from there if that callback is the innermost.
 */
static CopyFromState running_copy(void) {
    if (!statement_is(T_CopyStmt) || !error_context_stack) return NULL;
    return error_context_stack->callback == CopyFromErrorCallback ? error_context_stack->arg : NULL;
}

uint64 copying_line(void) {
    CopyFromState copy = running_copy();
    return copy ? copy->cur_lineno : 0;
}

Relation copying_target(void) {
    CopyFromState copy = running_copy();
    return copy ? copy->rel : NULL;
}
