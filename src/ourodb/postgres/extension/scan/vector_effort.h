/* How much a search by vector reads. It follows pgvector's settings, and the planner counts on the same numbers. */

#pragma once

#include "../format/vector_lists.h"

typedef struct {
    double vector_count;  /* The vectors that the index was trained on. */
    double rows_min;      /* A search fetches at least so many rows. */
    double rows_filtered; /* It expects its filters to be met within so many, */
    double rows_max;      /* and ends after so many. All three may be infinite. */
    double entries_min;
    bool is_relaxed; /* Rows may come out of order. */
} Effort;

/* Defines ourodb.vector_search_rows. */
void vector_effort_init(void);

/* Plans a search for `limit` rows, whose filters are expected to pass a share of all. */
Effort effort_of(Relation index, const Centres *centres, double limit, double share);

/* How many rows a search fetches before it trusts the order of the nearest `count`. */
double effort_rows(const Effort *effort, double count);

/* How many rows a search has after its next step, if it has so many now and the plan asks for more. */
double effort_next_rows(const Effort *effort, double rows);

/* Up to how many rows a search may go beyond these, for entries whose lower bounds leave the order in doubt. */
double effort_doubtful_rows(const Effort *effort, double rows);

/* From how many entries it chooses so many rows. */
double effort_entries(const Effort *effort, double rows);
