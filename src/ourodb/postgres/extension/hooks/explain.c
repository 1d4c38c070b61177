/* Adds a statement's requests, round trips and hits to the summary of EXPLAIN ANALYZE. They include those of its triggers
 * and of its parallel workers.
 */

#include "postgres.h"

#include "explain.h"

#include "../base/activity.h"
#include "../transaction/cached_reads.h"
#include "../transaction/statement.h"

#include "commands/explain.h"
#include "commands/explain_format.h"
#include "commands/explain_state.h"

static explain_per_plan_hook_type next_plan;

static void on_plan(PlannedStmt *plan, IntoClause *into, ExplainState *explain, const char *text,
                    ParamListInfo parameters, QueryEnvironment *environment) {
    if (next_plan) next_plan(plan, into, explain, text, parameters, environment);
    if (!explain->analyze || !explain->summary) return;
    Statement *statement = current_statement;
    ExplainPropertyUInteger("Store Requests", NULL, gateway_request_count() - statement->earlier_requests, explain);
    ExplainPropertyUInteger("Round Trips", NULL, line_trip_count - statement->earlier_trips, explain);
    ExplainPropertyUInteger("Cache Hits", NULL, cache_counts.hits - statement->earlier_hits, explain);
    /* A rule gives the statement further plans. */
    statement->earlier_requests = gateway_request_count();
    statement->earlier_trips = line_trip_count;
    statement->earlier_hits = cache_counts.hits;
}

void explain_init(void) {
    next_plan = explain_per_plan_hook;
    explain_per_plan_hook = on_plan;
}
