/* pg_stat_io, over all running servers. */

#pragma once

void io_counters_init(void);

void io_counters_clear_snapshot(void);
