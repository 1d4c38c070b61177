/* Runs a COPY FROM that has to number an identity column, while all nodes serve. */

#pragma once

#include "postgres.h"

#include "nodes/parsenodes.h"
#include "tcop/cmdtag.h"

/* False: it is another statement. */
bool counted_copy_run(Node *statement, const char *text, QueryCompletion *completion);
