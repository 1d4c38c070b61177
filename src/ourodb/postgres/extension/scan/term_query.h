/* The conditions on a GIN index, as the terms that they ask for. */

#pragma once

#include "../format/layouts.h"

#include "access/skey.h"

typedef struct {
    Bytes prefix;      /* The prefix of its entries. None for a partial match that no span holds. */
    bool is_beginning; /* It stands for many terms, as `word:*` does, so its entries don't come in the order of rows. */
    bool is_exact;     /* No other term has its entries. */
    bool is_absent;    /* These two say what is known of the row that is judged. */
    bool is_present;
} Term;

typedef struct {
    IndexLayout *layout;
    List *conditions;
    Term *terms;
    int count;
    bool is_void;         /* A condition compares with null. */
    bool is_incomplete;   /* It ignores a condition. */
    MemoryContext memory; /* Memory for judging one row. */
} TermQuery;

/* Returns the query for some conditions. It points into their arguments. */
TermQuery term_query_of(IndexLayout *layout, ScanKey conditions, int count);

/* The strategy of a column's GIN class for one of the index's own class. InvalidStrategy: terms don't help. */
StrategyNumber term_strategy_of(const IndexLayout *layout, int position, StrategyNumber strategy);

/* Whether a row without the absent terms may meet all conditions. */
bool term_query_may_match(const TermQuery *query);

/* Whether a row with the present terms is sure to meet all conditions. */
bool term_query_must_match(const TermQuery *query);

/* Whether each matching row has an entry under one of the prefixes. */
bool term_query_narrows(const TermQuery *query);

/* Whether the column's operator class has partial matches that no span holds, such as the ranges of btree_gin. */
bool term_column_has_ranges(const IndexLayout *layout, int position);
