/* The background worker that gives the vector indexes of one database new centres. */

#pragma once

#include "postgres.h"

/* Its argument is the database's OID. */
PGDLLEXPORT void ourodb_trainer(Datum argument);
