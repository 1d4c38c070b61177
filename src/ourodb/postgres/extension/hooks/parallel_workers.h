/* Decides whether a parallel plan gets its workers, and lets them read as their leader does. */

#pragma once

#include "postgres.h"

#include "executor/executor.h"

void parallel_workers_init(void);

/* Runs a plan that the planner has made parallel, with workers if they can see all that this backend sees. */
void parallel_workers_run(ExecutorRun_hook_type run, QueryDesc *query, ScanDirection direction, uint64 count);

/* Whether this process is a worker, and this its part of the leader's plan, rather than a function's query. */
bool parallel_worker_has_plan(const QueryDesc *query);

/* In a worker, starts its part of the leader's plan. */
void parallel_worker_start(ExecutorStart_hook_type start, QueryDesc *query, int flags);

/* In a worker, gives the leader its counts of requests and hits. */
void parallel_worker_end(void);
