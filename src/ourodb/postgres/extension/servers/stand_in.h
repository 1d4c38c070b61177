/* The background worker that holds one backend's strong locks on this server. */

#pragma once

#include "postgres.h"

#define STAND_IN_NAME "OuroDB stand-in"

PGDLLEXPORT void ourodb_stand_in(Datum argument);
