/* Says whether the order of two changes of one table can matter, though they change different rows. */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

/* Whether the two nodes' constraints and AFTER triggers have the same outcome, however their rows take turns. */
bool changes_commute(ModifyTableState *first, ModifyTableState *second);
