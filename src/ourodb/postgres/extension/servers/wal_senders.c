/* Replaces the function behind pg_stat_replication. The view joins its rows to pg_stat_activity's by process id.
 *
 * A sender travels as PostgreSQL's own structure. None is synchronous, since commits wait only for the replicas.
 */

#include "postgres.h"

#include "wal_senders.h"

#include "../base/builtins.h"
#include "../base/process_ids.h"
#include "../base/status.h"
#include "funcapi.h"

#include "catalog/pg_authid.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/pg_lsn.h"
#include "utils/timestamp.h"

static void report_senders(StringInfo request, StringInfo reply) {
    for (int i = 0; i < max_wal_senders; i++) {
        WalSnd *shared = &WalSndCtl->walsnds[i];
        SpinLockAcquire(&shared->mutex);
        WalSnd sender = *shared;
        SpinLockRelease(&shared->mutex);
        if (sender.pid == 0) continue;
        sender.pid = cluster_pid(sender.pid);
        pq_sendbytes(reply, &sender, sizeof sender);
    }
}

static NullableDatum as_lsn(XLogRecPtr lsn) { return (NullableDatum){LSNGetDatum(lsn), lsn == InvalidXLogRecPtr}; }

static NullableDatum as_lag(TimeOffset lag) {
    Interval *interval = palloc0_object(Interval);
    interval->time = lag;
    return (NullableDatum){IntervalPGetDatum(interval), lag < 0};
}

static void add_row(ReturnSetInfo *result, const WalSnd *sender) {
    static const char *const STATES[] = {
        [WALSNDSTATE_STARTUP] = "startup",     [WALSNDSTATE_BACKUP] = "backup",     [WALSNDSTATE_CATCHUP] = "catchup",
        [WALSNDSTATE_STREAMING] = "streaming", [WALSNDSTATE_STOPPING] = "stopping",
    };
    NullableDatum columns[] = {
        {Int32GetDatum(sender->pid), false},
        {CStringGetTextDatum(STATES[sender->state]), false},
        as_lsn(sender->sentPtr),
        as_lsn(sender->write),
        as_lsn(sender->flush),
        as_lsn(sender->apply),
        as_lag(sender->writeLag),
        as_lag(sender->flushLag),
        as_lag(sender->applyLag),
        {Int32GetDatum(0), false},
        {CStringGetTextDatum("async"), false},
        {TimestampTzGetDatum(sender->replyTime), sender->replyTime == 0},
    };
    Assert(result->setDesc->natts == lengthof(columns));
    bool sees_all = has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_STATS);
    Datum values[lengthof(columns)];
    bool nulls[lengthof(columns)];
    for (size_t i = 0; i < lengthof(columns); i++) {
        values[i] = columns[i].value;
        nulls[i] = columns[i].isnull || (i > 0 && !sees_all);
    }
    tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
}

static Datum get_wal_senders(PG_FUNCTION_ARGS) {
    if (local_views) return pg_stat_get_wal_senders(fcinfo);
    InitMaterializedSRF(fcinfo, 0);
    StringInfoData replies = status_ask(ALL_SERVERS, STATUS_WAL_SENDERS, NULL, 0).replies;
    for (WalSnd sender; replies.cursor < replies.len;) {
        pq_copymsgbytes(&replies, &sender, sizeof sender);
        add_row((ReturnSetInfo *)fcinfo->resultinfo, &sender);
    }
    return 0;
}

void wal_senders_init(void) {
    status_handlers[STATUS_WAL_SENDERS] = report_senders;
    builtin_replace(F_PG_STAT_GET_WAL_SENDERS, get_wal_senders);
}
