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

/* Whether an index of this method finds rows by the values of its columns. */
bool index_is_searchable(Relation index);
bool index_is_gin(Relation index);
bool index_is_gist(Relation index);
/* Whether an index has one key for each row. Any other has terms, or stays empty. */
bool index_gets_keys(Relation index);
