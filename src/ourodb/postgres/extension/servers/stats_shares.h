/* Sums pg_stat_statements and pg_stat_database over all servers, including those that have ended.
 *
 * A server's *share* is all that it has counted since its start. See docs/internals/statistics.md.
 */

#pragma once

#include "stats_rows.h"

/* Stored keys and status requests have these numbers. */
typedef enum { SHARE_DATABASES, SHARE_STATEMENTS, SHARE_STATEMENTS_INFO, SHARE_KINDS } ShareKind;

typedef struct {
    /* Returns this server's rows. It may run in a worker without a database. */
    List *(*collect)(bool has_texts, bool is_for_store);
    Combination (*combination)(int position);
    /* Returns the rows of ended servers that are still worth keeping. May be NULL. */
    List *(*prune)(List *rows);
} ShareMethods;

/* The owner of each kind fills this in at the server's start. */
extern ShareMethods share_methods[SHARE_KINDS];

void stats_shares_init(void);

/* Whether this session gets sums. If not, it gets PostgreSQL's own functions, and so this server's counts. */
bool stats_shares_are_summed(void);

/* Returns a list of StatsRow with the sums of all servers. */
List *stats_shares_sum(ShareKind kind, bool has_texts);

/* Lets a reset change each stored row, or drop it by returning false. Returns the writes, as Pairs in the order of
 * their keys. The caller holds stored_counters_lock, and commits them.
 */
List *stats_shares_edit(ShareKind kind, bool (*edit)(StatsRow *row, const void *argument), const void *argument);

/* A turn of the counters worker. It stores this server's shares if that is due, or if a server is stopping. */
void stats_shares_save(bool is_for_stop);
