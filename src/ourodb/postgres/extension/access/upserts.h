/* Lets INSERT ... ON CONFLICT lock the keys of many rows at once. */

#pragma once

#include "../format/layouts.h"

/* Locks the keys of the coming rows, if that is due. Called before each search for a conflict. */
void upserts_lock_ahead(Relation table, Relation index, const IndexValues *values);

/* Gives the input of an INSERT with ON CONFLICT a row buffer. Leaves any other node alone. */
void upsert_buffer_create(PlanState *root, PlanState *node);
