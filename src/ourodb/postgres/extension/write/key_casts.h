/* Gives a child's value the type in which PostgreSQL's queries compare it with a parent's. */

#pragma once

#include "postgres.h"

typedef struct {
    Oid type;     /* That of the result; InvalidOid if a batch can't foresee the cast. */
    Oid function; /* InvalidOid if the value stays as it is. */
} KeyCast;

/* `equality` compares a parent's value with a child's. Both types are base types. */
KeyCast key_cast_of(Oid equality, Oid parent_type, Oid child_type);

/* Casts a value that isn't null. False: the new type has no such value. */
bool key_cast_apply(KeyCast cast, Datum *value);
