/* The rows that may meet the conditions on a GIN index, in the order of their keys. */

#pragma once

#include "../format/terms.h"
#include "../transaction/transaction.h"
#include "term_query.h"

typedef struct TermSearch TermSearch;

/* It lasts as long as the current memory context. NULL: the index can't help, so any row may match. */
TermSearch *term_search_begin(TermQuery query, ReadView view);

/* A row's key without its space, which lasts until the next call; or none after the last. */
Bytes term_search_next(TermSearch *search);

/* That row is sure to match if it has this stamp; or NO_STAMP. */
Stamp term_search_proof(const TermSearch *search);
