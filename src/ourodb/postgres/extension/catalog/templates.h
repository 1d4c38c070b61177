/* Copies what the store holds of a database. PostgreSQL copies the local files. */

#pragma once

#include "postgres.h"

#include "../base/gateway.h"

#include "catalog/pg_class.h"
#include "common/relpath.h"

/* Copies a template's keys. PostgreSQL has locked the template, and seen that no other session uses it. */
void template_copy(Oid template, Oid database);

/* Whether a database is still the image's empty one. */
bool template_is_untouched(Oid template);

/* The table or index that a pair of the catalog describes, or NULL. */
Form_pg_class template_relation_in(Pair pair);
void template_copy_space(Oid template, Oid database, RelFileNumber number, Moment moment);

/* Copies the spaces of large objects, if this pair of the catalog says that the template has them. */
void template_copy_objects(Oid template, Oid database, Pair pair, Moment moment);
