/* A server starts only on a machine that has the extensions in use. */

#pragma once

#include "postgres.h"

/* After a database's adoption: notes the libraries and the versions of its extensions. */
void libraries_note(void);

/* Ends the postmaster if its machine lacks one of the noted libraries, or has an older version. */
void libraries_check(void);

/* Before CREATE EXTENSION: says how to get an extension that `ouro install-postgres` knows, if it is missing. */
void libraries_check_available(const char *extension);
