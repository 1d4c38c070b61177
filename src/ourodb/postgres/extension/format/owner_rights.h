/* Deletes and searches call indexed functions where PostgreSQL calls none. They must lend nobody any rights. */

#pragma once

#include "postgres.h"

typedef struct {
    Oid user;
    int restrictions;
    int settings_level;
} Caller;

/* Begins a restricted operation for the owner of a table in a schema. After an error, the abort ends it. */
Caller owner_enter(Oid owner, Oid schema);

void owner_leave(Caller caller);
