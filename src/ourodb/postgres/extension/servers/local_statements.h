/* Calls this server's pg_stat_statements, also from a worker that has no database. */

#pragma once

#include "stats_rows.h"

#include "datatype/timestamp.h"

/* The columns of the extension's version 1.12, which a StatsRow has from `plans` on. */
enum { STATEMENT_KEY_COLUMNS = 5, STATEMENT_VALUES = 47 };

/* The arguments of pg_stat_statements_reset. A 0 matches all. Status requests have this structure. */
typedef struct {
    Oid user;
    Oid database;
    int64 query;
    bool is_of_extremes; /* Only the minimal and maximal times are reset. */
} StatementsReset;

/* Whether this server has preloaded the library. The other functions need that. */
bool local_statements_exist(void);

/* Gets the columns of one statement, and the encoding of its text. */
typedef void (*StatementReceiver)(const Datum *values, const bool *nulls, int encoding, void *state);

/* Reads the statements of all users. */
void local_statements_read(bool has_texts, StatementReceiver receive, void *state);

/* Reads the columns of pg_stat_statements_info. */
void local_statements_read_info(int64 *eviction_count, TimestampTz *reset_at);

/* Returns the time of the reset. */
TimestampTz local_statements_reset(StatementsReset reset);
