/* The errors with which the extension refuses a feature, or a server. */

#pragma once

#include "postgres.h"

#define ERRCODE_SNAPSHOT_TOO_OLD MAKE_SQLSTATE('7', '2', '0', '0', '0')

#define REFUSAL "OuroDB does not support %s"

/* Raises 0A000: "OuroDB does not support <what>". */
pg_noreturn void refuse(const char *what, const char *hint);
/* Ends the start of a server that differs from the one that the extension was built for. */
pg_noreturn void refuse_server(const char *difference);
