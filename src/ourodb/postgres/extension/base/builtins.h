/* Replaces built-in functions, for which PostgreSQL has no hook. */

#pragma once

#include "postgres.h"

#include "fmgr.h"

/* Checks that the server is one that the extension was built for. */
void builtins_init(void);

/* Only at the server's start. The original stays callable by its name in C. */
void builtin_replace(Oid function, PGFunction original, PGFunction replacement);
