/* Replaces built-in functions, for which PostgreSQL has no hook. */

#pragma once

#include "postgres.h"

#include "fmgr.h"

/* Only at the server's start, for a function in internals.c. The original stays callable by its name in C. */
void builtin_replace(Oid function, PGFunction replacement);
