/* Runs a COPY FROM that has to number an identity column. */

#pragma once

#include "postgres.h"

#include "nodes/parsenodes.h"
#include "tcop/cmdtag.h"

/* Runs such a COPY. Returns false, and does nothing, for any other statement. */
bool counted_copy_run(Node *statement, const char *text, QueryCompletion *completion);
