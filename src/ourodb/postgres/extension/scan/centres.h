/* Reads the centres of vector indexes, and keeps them in the backend. */

#pragma once

#include "../format/vector_lists.h"

/* Returns an index's centres, which last as long as its layout. The trainer will look at the index afterwards. */
const Centres *centres_of(IndexLayout *layout);

/* At a transaction's end, frees the centres if they take too much memory. It must precede layouts_end. */
void centres_end(void);
