/* A GiST index on words, trigrams, elements or paths has the entries of a GIN index (terms.h). */

#pragma once

#include "gist_classes.h"

#include "access/gin_private.h"

/* The GIN class that stands in for a column's own. */
typedef struct BorrowedClass {
    GistClass class;
    Oid term_type;
    /* The GIN class's strategy for each of the GiST class, or InvalidStrategy if it lacks the operator. */
    StrategyNumber strategies[RTMaxStrategyNumber + 1];
} BorrowedClass;

/* Returns the class for a column, and puts its functions into `gin`. A column of CLASS_UNKNOWN gets none. */
BorrowedClass borrowed_class_of(Relation index, int position, GistClass class, GinState *gin);

/* Returns the GIN class's strategy for one of the GiST class, or InvalidStrategy if terms can't find all its matches. */
StrategyNumber borrowed_strategy_of(const BorrowedClass *borrowed, StrategyNumber strategy);
