/* The table access method: the callbacks through which PostgreSQL reads and writes a stored table. */

#pragma once

#include "postgres.h"

/* Puts the method behind the handler that the catalog names for heap. */
void table_method_init(void);
