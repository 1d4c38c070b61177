/* The sizes of stored tables and indexes: the bytes of their live keys and values, in whole pages. */

#pragma once

#include "postgres.h"

#include "storage/block.h"
#include "utils/relcache.h"

/* Replaces pg_relation_size and its kin. */
void sizes_init(void);

/* Returns a table's relpages: at least one, since ANALYZE would skip a table without pages. */
BlockNumber size_in_pages(Relation table);

/* Notes that ANALYZE samples a table, whose indexes then get their relpages. Returns the pages that it was told of. */
BlockNumber size_note_analysis(Relation table);
