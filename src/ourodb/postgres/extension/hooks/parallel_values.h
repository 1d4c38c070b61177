/* Fetches the long values that a parallel plan passes from one process to another. */

#pragma once

#include "postgres.h"

#include "executor/execdesc.h"

/* Makes a started plan fetch the long values that its hash joins and its parameters share with other processes. */
void parallel_values_prepare(QueryDesc *query);

/* Whether a parameter of the statement is a pointer to a long value, which no worker could follow. */
bool parallel_values_has_pointer(ParamListInfo parameters);
