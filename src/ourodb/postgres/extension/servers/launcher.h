/* The background worker that starts the other ones, and watches this server's long waits. */

#pragma once

#include "postgres.h"

void launcher_init(void);

PGDLLEXPORT void ourodb_launcher(Datum argument);
