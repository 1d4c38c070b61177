/* How long a standby cluster's replay waits for the queries that hold its locks: max_standby_streaming_delay. */

#pragma once

#include "postgres.h"

#include "storage/procnumber.h"

void replay_delay_init(void);

/* A lock proxy begins to take locks for the replay of changes that arrived `waited_ms` ago. With `is_urgent`, as in a
 * promotion, there is no delay.
 */
void replay_delay_begin(uint32 waited_ms, bool is_urgent);
void replay_delay_end(void);

/* For how long a process has been entitled to cancel those that block it. Negative: it isn't. */
int64 replay_delay_overdue_ms(ProcNumber process);
