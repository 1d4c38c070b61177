/* The entries of one span, in the order of their values. */

#pragma once

#include "../transaction/transaction.h"
#include "search.h"

typedef struct Runs Runs;

/* Opens the entries in a span of a search with a sorting. With a key in `after`, they begin behind that entry. */
Runs *runs_open(MemoryContext parent, Relation table, const Search *search, ReadView view, Span span, bool is_backward,
                Pair after);

/* Reads about `count` further entries, perhaps none, into the current memory context. Returns their count. */
int runs_read(Runs *runs, int count, Pair **entries);

/* Whether the runs of a search would give an entry that lies in one of its spans. */
bool runs_keep(const Search *search, Bytes key);

bool runs_have_ended(const Runs *runs);

void runs_close(Runs *runs);
