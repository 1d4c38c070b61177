/* Runs the COPY that pg_dump sends: a stored table to the client, without options. */

#pragma once

#include "postgres.h"

#include "nodes/parsenodes.h"
#include "tcop/cmdtag.h"

/* False: it is another statement, or one that PostgreSQL has to judge or to convert. */
bool dump_copy_run(Node *statement, QueryCompletion *completion);
