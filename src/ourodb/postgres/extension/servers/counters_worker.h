/* The background worker that adds this server's counters to the stored ones, and reads the other servers' row counts. */

#pragma once

#include "postgres.h"

void counters_worker_init(void);

/* A number that rises before and after each save. While it is odd, the store may have counters that count as unsaved. */
uint32 counters_worker_save_count(void);
bool counters_worker_is_running(void);

PGDLLEXPORT void ourodb_counters_worker(Datum argument);
