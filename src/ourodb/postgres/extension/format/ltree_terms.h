/* A GIN class for ltree, whose extension has none. */

#pragma once

#include "postgres.h"

#include "access/gin_private.h"

/* Gives a column of a GiST index on ltree the class's functions. It takes those strategies of the GiST class
 * for which `strategies` gets an entry.
 */
void ltree_terms_describe(Relation index, int position, GinState *gin, StrategyNumber *strategies);
