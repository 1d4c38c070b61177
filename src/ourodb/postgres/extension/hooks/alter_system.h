/* ALTER SYSTEM for the whole cluster. */

#pragma once

#include "postgres.h"

#include "nodes/parsenodes.h"

void alter_system_init(void);

/* Runs the statement in place of PostgreSQL. */
void alter_system(AlterSystemStmt *statement, bool is_top_level);
