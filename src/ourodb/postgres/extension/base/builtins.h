/* Replaces built-in functions, for which PostgreSQL has no hook. */

#pragma once

#include "postgres.h"

#include "fmgr.h"
#include "utils/relcache.h"

/* Only at the server's start, for a function in internals.c. The original stays callable by its name in C. */
void builtin_replace(Oid function, PGFunction replacement);

typedef void (*SliceReader)(Relation, Oid, int32, int32, int32, struct varlena *);

/* The same for heap_fetch_toast_slice, in the heap's table of functions. */
void builtin_replace_slice_reader(SliceReader replacement);
