/* ADD CONSTRAINT ... USING INDEX *adopts* a unique index, and may make it primary or deferrable. */

#pragma once

#include "postgres.h"

#include "utils/relcache.h"

void adopted_indexes_init(void);

/* Whether a relation is a table whose rows would lie under their primary key, had that not been adopted. */
bool adopted_key_could_hold_rows(Relation table);

/* Moves a table's rows under its adopted primary key, with a notice. No running query may use the table. */
void adopted_key_take_rows(Oid table);
