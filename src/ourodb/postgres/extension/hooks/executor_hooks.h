/* The hooks around plans and utility statements. */

#pragma once

#include "postgres.h"

#include "tcop/utility.h"

void executor_hooks_init(void);

/* Runs a utility statement, in place of standard_ProcessUtility. */
void statement_run_utility(PlannedStmt *statement, const char *text, bool is_read_only, ProcessUtilityContext context,
                           ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
                           QueryCompletion *completion);

/* Commits between two parts of a statement that runs outside a transaction block. No snapshot is active then. */
void statement_next_transaction(void);
