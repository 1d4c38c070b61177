/* Sends a backend's strong locks round all servers before PostgreSQL takes them. */

#pragma once

#include "postgres.h"

void lock_hook_init(void);

/* Ends the start of a server whose table of locks differs. */
void lock_hook_check(void);
