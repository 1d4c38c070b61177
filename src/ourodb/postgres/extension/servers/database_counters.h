/* Sums the counters of pg_stat_database over all servers. */

#pragma once

#include "postgres.h"

#include "nodes/pg_list.h"

void database_counters_init(void);

/* Forgets the sums, so that the next reader asks the servers again. */
void database_counters_clear_snapshot(void);

/* For pg_stat_reset(): the writes that remove this database from the stored shares, as stats_shares_edit gives them. */
List *database_counters_reset_stored(Oid function);
