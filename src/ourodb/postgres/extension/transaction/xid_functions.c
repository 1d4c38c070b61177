/* Answers PostgreSQL's functions for transaction ids with global ones. Their txid_ twins have the same bytes. */

#include "xid_functions.h"

#include "../base/builtins.h"
#include "global_xids.h"
#include "statement.h"
#include "writers.h"

#include "access/xact.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

/* A client that asks in a plain query, before any write, may keep the id as a checkpoint, and later look for the rows
 * with a higher xmin. Their table may have no mark yet, so all servers must raise their bounds.
 */
static Datum current_id(PG_FUNCTION_ARGS) {
    bool may_be_checkpoint = !TransactionIdIsValid(GetTopTransactionIdIfAny()) && statement_is_plain_query();
    uint64 id = global_xid_assign();
    if (may_be_checkpoint) writers_announce(global_xid_after(id));
    return UInt64GetDatum(id);
}

/* Replaces pg_current_xact_id_if_assigned(). Applications call it to learn whether the transaction has written, but a
 * writer gets a global xid only when it asks. So decide by the local xid: if there is one, return the global xid, and
 * assign that now if need be.
 */
static Datum current_id_if_assigned(PG_FUNCTION_ARGS) {
    if (!TransactionIdIsValid(GetTopTransactionIdIfAny())) PG_RETURN_NULL();
    return current_id(fcinfo);
}

static Datum status_of(PG_FUNCTION_ARGS) {
    uint64 id = DatumGetUInt64(PG_GETARG_DATUM(0));
    if (!TransactionIdIsNormal((TransactionId)id)) return pg_xact_status(fcinfo);
    switch (global_xid_outcome(id)) {
    case XID_IN_PROGRESS: return CStringGetTextDatum("in progress");
    case XID_COMMITTED: return CStringGetTextDatum("committed");
    case XID_ABORTED: return CStringGetTextDatum("aborted");
    case XID_FORGOTTEN: PG_RETURN_NULL();
    case XID_IN_FUTURE: break;
    }
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
            errmsg("transaction ID " UINT64_FORMAT " is in the future", id));
}

Datum global_snapshot_datum(Moment moment) {
    GlobalSnapshot snapshot = global_snapshot_at(moment);
    StringInfo text = makeStringInfo();
    appendStringInfo(text, UINT64_FORMAT ":" UINT64_FORMAT ":", snapshot.xmin, snapshot.xmax);
    for (int i = 0; i < snapshot.open_count; i++)
        appendStringInfo(text, "%s" UINT64_FORMAT, i > 0 ? "," : "", snapshot.open[i]);
    return DirectFunctionCall1(pg_snapshot_in, CStringGetDatum(text->data));
}

void xid_functions_init(void) {
    builtin_replace(F_PG_CURRENT_XACT_ID, current_id);
    builtin_replace(F_TXID_CURRENT, current_id);
    builtin_replace(F_PG_CURRENT_XACT_ID_IF_ASSIGNED, current_id_if_assigned);
    builtin_replace(F_TXID_CURRENT_IF_ASSIGNED, current_id_if_assigned);
    builtin_replace(F_PG_XACT_STATUS, status_of);
    builtin_replace(F_TXID_STATUS, status_of);
}
