/* Copies what the store holds of a database. PostgreSQL copies the local files. */

#pragma once

#include "postgres.h"

/* PostgreSQL has locked the template, and seen that no other session uses it. */
void template_copy(Oid template, Oid database);

/* Whether a database is still the image's empty one. */
bool template_is_untouched(Oid template);
