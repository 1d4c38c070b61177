/* The background worker that starts the other ones, and watches this server's long waits. */

#pragma once

#include "postgres.h"

#include "storage/lock.h"

void launcher_init(void);

/* Whether a process waits for a member of a lock group, and if so for which lock. */
bool launcher_is_blocked_by(PGPROC *waiter, pid_t leader, LOCKTAG *tag);

PGDLLEXPORT void ourodb_launcher(Datum argument);
