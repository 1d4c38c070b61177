/* Logins, and what CREATE DATABASE and DROP DATABASE do in the store. */

#pragma once

#include "postgres.h"

#include "nodes/parsenodes.h"

void databases_init(void);

/* NULL if the statement lacks the option, or gives DEFAULT. */
const char *database_option(CreatedbStmt *statement, const char *name);

/* Before the statement runs. */
void database_will_be_created(CreatedbStmt *statement);
