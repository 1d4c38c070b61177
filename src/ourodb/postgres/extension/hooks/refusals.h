/* What OuroDB doesn't do is refused by name, with a hint. */

#pragma once

#include "postgres.h"

#include "nodes/nodes.h"

void refusals_init(void);

/* Raises 0A000: "OuroDB does not support <what>". */
pg_noreturn void refuse(const char *what, const char *hint);

void refusals_check_statement(Node *statement);
