/* Exports, imports and shows snapshots, together with their moments.
 *
 * An exported snapshot carries its moment, so that the workers of pg_dump --jobs read the same rows. The moment lies at
 * the end of the snapshot's file. PostgreSQL ignores it there, and deletes the file in due time.
 */

#include "snapshots.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../base/servers.h"
#include "as_of.h"
#include "commits.h"
#include "transaction.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "storage/fd.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

static LocalTransactionId last_to_import;

static FILE *open_snapshot(const char *name, const char *mode) {
    return AllocateFile(psprintf("pg_snapshots/%s", name), mode);
}

static void check_present(void) {
    if (is_as_of)
        refuse("shared snapshots under ourodb.as_of", "Give each session the same time. Run pg_dump without --jobs.");
}

static Datum export_snapshot(PG_FUNCTION_ARGS) {
    check_present();
    ReadView view = view_of(GetActiveSnapshot());
    gateway_fix_moment(view.moment);
    Datum name = pg_export_snapshot(fcinfo);
    FILE *file = open_snapshot(TextDatumGetCString(name), PG_BINARY_A);
    if (!file || fwrite(view.moment, sizeof(Moment), 1, file) != 1 || FreeFile(file) != 0) {
        ereport(ERROR, errcode_for_file_access(), errmsg("could not write the snapshot's file: %m"));
    }
    return name;
}

void snapshot_import_moment(const char *name) {
    check_present();
    ReadView view = view_of(GetTransactionSnapshot());
    FILE *file = open_snapshot(name, PG_BINARY_R);
    if (!file || fseek(file, -(long)sizeof(Moment), SEEK_END) != 0 ||
        fread(view.moment, sizeof(Moment), 1, file) != 1) {
        ereport(ERROR, errcode_for_file_access(), errmsg("could not read the snapshot \"%s\": %m", name));
    }
    FreeFile(file);
    last_to_import = MyProc->vxid.lxid;
    ResetPlanCache();
}

void snapshot_check_settable(void) {
    check_present();
    if (FirstSnapshotSet || IsSubTransaction() || !IsolationUsesXactSnapshot())
        ereport(ERROR, errcode(ERRCODE_ACTIVE_SQL_TRANSACTION),
                errmsg("a slot's snapshot needs a transaction at REPEATABLE READ or SERIALIZABLE, before any query"));
}

void snapshot_set_moment(Moment moment) {
    snapshot_check_settable();
    gateway_catch_up(moment);
    *view_of(GetTransactionSnapshot()).moment = moment;
    ResetPlanCache();
}

bool snapshot_is_imported_before(Relation index) {
    return last_to_import == MyProc->vxid.lxid &&
           XidInMVCCSnapshot(HeapTupleHeaderGetXmin(index->rd_indextuple->t_data), GetTransactionSnapshot());
}

/* A snapshot hides the transactions in `xip`, and all from `xmax` on. */
void snapshot_reveal(Snapshot snapshot, List *xids, TransactionId end, MemoryContext memory) {
    Assert(xids != NIL && IsMVCCSnapshot(snapshot));
    if (TransactionIdPrecedes(end, snapshot->xmax)) end = snapshot->xmax;
    Size room = (Size)snapshot->xcnt + (end - snapshot->xmax);
    TransactionId *hidden = MemoryContextAlloc(memory, room * sizeof *hidden);
    uint32 count = 0;
    qsort(xids->elements, xids->length, sizeof(ListCell), xidComparator);
    for (Size i = 0; i < room; i++) {
        TransactionId id = i < snapshot->xcnt ? snapshot->xip[i] : snapshot->xmax + (i - snapshot->xcnt);
        if (TransactionIdIsNormal(id) && !bsearch(&id, xids->elements, xids->length, sizeof(ListCell), xidComparator))
            hidden[count++] = id;
    }
    snapshot->xip = hidden;
    snapshot->xcnt = count;
    snapshot->xmax = end;
    /* PostgreSQL then judges a subtransaction by its parent. */
    snapshot->suboverflowed = true;
}

static Datum snapshot_of_moment(FunctionCallInfo call, Moment moment) {
    SnapshotData copy = *GetActiveSnapshot();
    List *xids = commits_hidden_by(&copy, moment);
    TransactionId end = copy.xmax;
    foreach_xid(xid, xids) {
        TransactionIdAdvance(xid);
        if (TransactionIdFollows(xid, end)) end = xid;
    }
    if (xids) snapshot_reveal(&copy, xids, end, CurrentMemoryContext);
    PushCopiedSnapshot(&copy);
    Datum result = pg_current_snapshot(call);
    PopActiveSnapshot();
    return result;
}

/* A query may ask for each row, so the last answer is kept. */
static Datum current_snapshot(PG_FUNCTION_ARGS) {
    static struct {
        LocalTransactionId transaction;
        Moment moment;
        Datum answer;
    } last;
    servers_require_one("pg_current_snapshot()");
    if (!ActiveSnapshotSet()) return pg_current_snapshot(fcinfo);
    Moment *moment = view_of(GetActiveSnapshot()).moment;
    gateway_fix_moment(moment);
    bool has_last = last.transaction == MyProc->vxid.lxid;
    if (has_last && last.moment == *moment) return datumCopy(last.answer, false, -1);
    Datum answer = snapshot_of_moment(fcinfo, *moment);
    Bytes kept = bytes_copy(TopTransactionContext, (Bytes){DatumGetPointer(answer), VARSIZE(DatumGetPointer(answer))});
    if (has_last) pfree(DatumGetPointer(last.answer));
    last.transaction = MyProc->vxid.lxid;
    last.moment = *moment;
    last.answer = PointerGetDatum(kept.data);
    return answer;
}

void snapshots_init(void) {
    builtin_replace(F_PG_EXPORT_SNAPSHOT, export_snapshot);
    builtin_replace(F_PG_CURRENT_SNAPSHOT, current_snapshot);
    builtin_replace(F_TXID_CURRENT_SNAPSHOT, current_snapshot);
}
