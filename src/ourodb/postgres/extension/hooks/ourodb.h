/* What the statements of DDL and the catalog need of tables and indexes. */

#pragma once

#include "postgres.h"

#include "tcop/utility.h"
#include "utils/relcache.h"

/* Whether a table's rows are in the store. */
bool table_is_stored(Relation table);

/* The replacement of the built-in handlers of btree, hash, GiST, GIN, SP-GiST and BRIN. */
Datum index_handler(PG_FUNCTION_ARGS);

/* Runs a utility statement, in place of standard_ProcessUtility. */
void statement_run_utility(PlannedStmt *statement, const char *text, bool is_read_only, ProcessUtilityContext context,
                           ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
                           QueryCompletion *completion);
