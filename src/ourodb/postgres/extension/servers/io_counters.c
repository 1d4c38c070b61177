/* Adds up pg_stat_io. PostgreSQL's own function formats the sums, which take the place of this backend's snapshot. */

#include "postgres.h"

#include "io_counters.h"

#include "../base/builtins.h"
#include "../base/process_ids.h"
#include "../base/status.h"
#include "stats_shares.h"

#include "libpq/pqformat.h"
#include "pgstat.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

/* As in PostgreSQL, a transaction sees the same counts throughout, unless stats_fetch_consistency is none. */
static PgStat_IO sums;
static bool has_sums;

void io_counters_clear_snapshot(void) { has_sums = false; }

/* The request says whether to reset the counters. If not, the reply has them. */
static void serve_io(StringInfo request, StringInfo reply) {
    if (pq_getmsgbyte(request)) pgstat_reset_of_kind(PGSTAT_KIND_IO);
    else pq_sendbytes(reply, pgstat_fetch_stat_io(), sizeof(PgStat_IO));
    pgstat_clear_snapshot();
}

static void add_up(PgStat_IO *sum, StringInfoData replies) {
    PgStat_IO *share = palloc_object(PgStat_IO);
    memset(sum, 0, sizeof *sum);
    while (replies.cursor < replies.len) {
        pq_copymsgbytes(&replies, share, sizeof *share);
        sum->stat_reset_timestamp = Max(sum->stat_reset_timestamp, share->stat_reset_timestamp);
        /* The rest consists of counters of 64 bits. */
        for (size_t i = 0; i < sizeof sum->stats / (sizeof(int64)); i++)
            ((int64 *)sum->stats)[i] += ((int64 *)share->stats)[i];
    }
}

static Datum get_io(PG_FUNCTION_ARGS) {
    if (!stats_shares_are_summed()) return pg_stat_get_io(fcinfo);
    if (!has_sums || pgstat_fetch_consistency == PGSTAT_FETCH_CONSISTENCY_NONE)
        add_up(&sums, status_ask(ALL_SERVERS, STATUS_IO, &(char){false}, 1).replies);
    has_sums = true;
    PgStat_IO *snapshot = pgstat_fetch_stat_io(), *own = memcpy(palloc_object(PgStat_IO), snapshot, sizeof *own);
    /* With the value none, the function would fetch this server's counters again. */
    int consistency = pgstat_fetch_consistency;
    PG_TRY();
    {
        pgstat_fetch_consistency = Max(consistency, PGSTAT_FETCH_CONSISTENCY_CACHE);
        *snapshot = sums;
        pg_stat_get_io(fcinfo);
    }
    PG_FINALLY();
    {
        pgstat_fetch_consistency = consistency;
        *snapshot = *own;
    }
    PG_END_TRY();
    return 0;
}

static Datum reset_shared(PG_FUNCTION_ARGS) {
    Datum result = pg_stat_reset_shared(fcinfo);
    bool has_io = PG_ARGISNULL(0) || strcmp(TextDatumGetCString(PG_GETARG_DATUM(0)), "io") == 0;
    if (has_io && stats_shares_are_summed()) status_ask(ALL_SERVERS, STATUS_IO, &(char){true}, 1);
    return result;
}

void io_counters_init(void) {
    status_handlers[STATUS_IO] = serve_io;
    builtin_replace(F_PG_STAT_GET_IO, get_io);
    builtin_replace(F_PG_STAT_RESET_SHARED, reset_shared);
}
