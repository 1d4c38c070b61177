/* The background worker that starts a trainer in each queued database, and makes it yield to DDL. */

#pragma once

#include "postgres.h"

void training_launcher_init(void);

PGDLLEXPORT void ourodb_training_launcher(Datum argument);
