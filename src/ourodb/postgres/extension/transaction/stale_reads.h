/* With ourodb.max_staleness, a read-only transaction reuses its server's last moment instead of asking the oracle. */

#pragma once

#include "../base/moments.h"

/* Defines ourodb.max_staleness. */
void stale_reads_init(void);

/* Closes the open moment of a client's snapshot, if that may be stale. */
void stale_reads_resolve(Moment *moment);
