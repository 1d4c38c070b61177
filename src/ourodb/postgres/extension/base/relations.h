/* Tells the tables and indexes in the store from the local ones: catalogs, and temporary tables. */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

struct TableAmRoutine;

/* Takes the callbacks of table_method.c. */
void relations_init(const struct TableAmRoutine *method);

/* Whether a table's rows are in the store. */
bool table_is_stored(Relation table);
bool index_is_stored(Relation index);

/* Whether queries can use an index of this method. */
bool index_is_searchable(Relation index);
/* Whether a new index gets keys in the store. Any other stays empty. */
bool index_gets_keys(Relation index);
