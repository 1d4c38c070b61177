/* Replaces the functions that ask whether the server is in recovery, on a standby cluster.
 *
 * The server itself is in no recovery, since it adopts the primary's DDL by ordinary writes to its local catalog.
 */

#include "postgres.h"

#include "recovery_functions.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../feed/records.h"
#include "../transaction/replay_position.h"

#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/pg_lsn.h"
#include "utils/timestamp.h"

static Datum is_in_recovery(PG_FUNCTION_ARGS) { PG_RETURN_BOOL(true); }

/* The primary's pg_current_wal_lsn() is lsn_behind a timestamp too. */
static Datum replay_lsn(PG_FUNCTION_ARGS) { PG_RETURN_LSN(lsn_behind(replay_position().replayed)); }

static Datum receive_lsn(PG_FUNCTION_ARGS) { PG_RETURN_LSN(lsn_behind(replay_position().received)); }

static Datum replay_time(PG_FUNCTION_ARGS) { PG_RETURN_TIMESTAMPTZ(replay_position().time); }

static Datum is_paused(PG_FUNCTION_ARGS) { PG_RETURN_BOOL(false); }

static Datum pause_state(PG_FUNCTION_ARGS) { return CStringGetTextDatum("not paused"); }

static Datum resume(PG_FUNCTION_ARGS) { PG_RETURN_VOID(); }

static Datum refuse_pause(PG_FUNCTION_ARGS) {
    refuse("pausing the replay of a standby cluster", "A transaction at REPEATABLE READ keeps one state.");
}

static Datum refuse_promotion(PG_FUNCTION_ARGS) { refuse("pg_promote()", "Run `ouro promote`."); }

static const char *name_of(FunctionCallInfo call) { return get_func_name(call->flinfo->fn_oid); }

static Datum refuse_write(PG_FUNCTION_ARGS) {
    ereport(ERROR, errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
            errmsg("cannot execute %s() during recovery", name_of(fcinfo)));
}

static Datum refuse_in_recovery(PG_FUNCTION_ARGS) {
    ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("recovery is in progress"),
            errhint("%s() cannot be executed during recovery.", name_of(fcinfo)));
}

/* The replayer skips the records of open and aborted ids, so an aborted transaction would pass for committed. */
static Datum refuse_transaction_ids(PG_FUNCTION_ARGS) {
    refuse(psprintf("%s() on a standby cluster", name_of(fcinfo)), "Ask the primary.");
}

static const struct {
    Oid function;
    PGFunction replacement;
} REPLACEMENTS[] = {
    {F_PG_IS_IN_RECOVERY, is_in_recovery},
    {F_PG_LAST_WAL_REPLAY_LSN, replay_lsn},
    {F_PG_LAST_WAL_RECEIVE_LSN, receive_lsn},
    {F_PG_LAST_XACT_REPLAY_TIMESTAMP, replay_time},
    {F_PG_IS_WAL_REPLAY_PAUSED, is_paused},
    {F_PG_GET_WAL_REPLAY_PAUSE_STATE, pause_state},
    {F_PG_WAL_REPLAY_RESUME, resume},
    {F_PG_WAL_REPLAY_PAUSE, refuse_pause},
    {F_PG_PROMOTE, refuse_promotion},

    {F_PG_CURRENT_XACT_ID, refuse_write},
    {F_TXID_CURRENT, refuse_write},
    {F_PG_NOTIFY, refuse_write},
    {F_PG_LOGICAL_EMIT_MESSAGE_BOOL_TEXT_TEXT_BOOL, refuse_write},
    {F_PG_LOGICAL_EMIT_MESSAGE_BOOL_TEXT_BYTEA_BOOL, refuse_write},

    {F_PG_CURRENT_WAL_LSN, refuse_in_recovery},
    {F_PG_CURRENT_WAL_FLUSH_LSN, refuse_in_recovery},
    {F_PG_CURRENT_WAL_INSERT_LSN, refuse_in_recovery},
    {F_PG_SWITCH_WAL, refuse_in_recovery},
    {F_PG_CREATE_RESTORE_POINT, refuse_in_recovery},
    {F_PG_LOG_STANDBY_SNAPSHOT, refuse_in_recovery},
    {F_PG_WALFILE_NAME, refuse_in_recovery},
    {F_PG_WALFILE_NAME_OFFSET, refuse_in_recovery},
    {F_BRIN_SUMMARIZE_NEW_VALUES, refuse_in_recovery},
    {F_BRIN_SUMMARIZE_RANGE, refuse_in_recovery},
    {F_BRIN_DESUMMARIZE_RANGE, refuse_in_recovery},
    {F_GIN_CLEAN_PENDING_LIST, refuse_in_recovery},
    {F_PG_RESTORE_RELATION_STATS, refuse_in_recovery},
    {F_PG_RESTORE_ATTRIBUTE_STATS, refuse_in_recovery},
    {F_PG_CLEAR_RELATION_STATS, refuse_in_recovery},
    {F_PG_CLEAR_ATTRIBUTE_STATS, refuse_in_recovery},

    {F_PG_CURRENT_SNAPSHOT, refuse_transaction_ids},
    {F_TXID_CURRENT_SNAPSHOT, refuse_transaction_ids},
    {F_PG_XACT_STATUS, refuse_transaction_ids},
    {F_TXID_STATUS, refuse_transaction_ids},
    {F_PG_XACT_COMMIT_TIMESTAMP, refuse_transaction_ids},
    {F_PG_XACT_COMMIT_TIMESTAMP_ORIGIN, refuse_transaction_ids},
    {F_PG_LAST_COMMITTED_XACT, refuse_transaction_ids},
};

void recovery_functions_init(void) {
    for (size_t i = 0; i < lengthof(REPLACEMENTS); i++)
        builtin_replace(REPLACEMENTS[i].function, REPLACEMENTS[i].replacement);
}
