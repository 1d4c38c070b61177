/* Replaces functions that the server's program takes from the C library, for which PostgreSQL has no hook. */

#pragma once

#include "postgres.h"

bool import_exists(const char *name);
/* The same for the loaded library that contains `code`. */
bool import_exists_in_library(const void *code, const char *name);
/* Replaces an import, at the server's start. The extension and other libraries still call the original. */
void import_replace(const char *name, pg_funcptr_t replacement);
/* Replaces an import of the loaded library that contains `code`, if it has that import and isn't our own. */
void import_replace_in_library(const void *code, const char *name, pg_funcptr_t replacement);
