/* Exports, imports and shows snapshots, together with their moments.
 *
 * An exported snapshot carries its moment, so that the workers of pg_dump --jobs read the same rows. The moment lies at
 * the end of the snapshot's file. PostgreSQL ignores it there, and deletes the file in due time.
 *
 * A snapshot's name begins with its backend's number. That has the server's number in it, so any
 * other server can fetch the file. It takes only the moment, since the transaction ids mean nothing there.
 */

#include "snapshots.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../base/moments.h"
#include "../base/oldest_moments.h"
#include "../base/process_ids.h"
#include "../base/servers.h"
#include "../base/status.h"
#include "as_of.h"
#include "transaction.h"
#include "xid_functions.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

enum { BACKEND_DIGITS = 8 };

static LocalTransactionId last_to_import;

/* The last import of another server's snapshot. */
static struct {
    LocalTransactionId transaction;
    Moment time;
} foreign;

/* Returns the number of the exporting backend, which is the first eight hex digits of a snapshot's name. Returns 0 for
 * a malformed name, and leaves the error for that to PostgreSQL.
 */
static int32 backend_in(const char *name) {
    size_t length = strlen(name);
    bool is_valid = length < NAMEDATALEN && strspn(name, "0123456789ABCDEF-") == length;
    return is_valid && strcspn(name, "-") == BACKEND_DIGITS ? strtoul(name, NULL, 16) : 0;
}

static char *name_with(int32 backend, const char *name) { return psprintf("%08X%s", backend, name + BACKEND_DIGITS); }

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
    moment_resolve(view.moment);
    Datum name = pg_export_snapshot(fcinfo);
    FILE *file = open_snapshot(TextDatumGetCString(name), PG_BINARY_A);
    if (!file || fwrite(view.moment, sizeof(Moment), 1, file) != 1 || FreeFile(file) != 0) {
        ereport(ERROR, errcode_for_file_access(), errmsg("could not write the snapshot's file: %m"));
    }
    return CStringGetTextDatum(name_with(cluster_pid(MyProcNumber), TextDatumGetCString(name)));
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
    oldest_moment_note(*view.moment);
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
    oldest_moment_note(moment);
    moments_catch_up(moment);
    *view_of(GetTransactionSnapshot()).moment = moment;
    ResetPlanCache();
}

static void send_file(StringInfo request, StringInfo reply) {
    const char *name = pq_getmsgrawstring(request);
    FILE *file = backend_in(name) ? open_snapshot(name_with(local_pid(backend_in(name)), name), PG_BINARY_R) : NULL;
    if (!file) return;
    for (int byte; (byte = fgetc(file)) != EOF;) appendStringInfoChar(reply, byte);
    FreeFile(file);
}

static void require(bool condition, int code, const char *message) {
    if (!condition) ereport(ERROR, errcode(code), errmsg("%s", message));
}

/* Fetches the file of a snapshot that another server has exported, and returns the read timestamp at its end.
 * PostgreSQL's ImportSnapshot doesn't run for such a snapshot, so its checks and errors are repeated here.
 */
static Moment fetch_moment(int server, const char *name) {
    const int unsupported = ERRCODE_FEATURE_NOT_SUPPORTED;
    require(!FirstSnapshotSet && !TransactionIdIsValid(GetTopTransactionIdIfAny()) && !IsSubTransaction(),
            ERRCODE_ACTIVE_SQL_TRANSACTION, "SET TRANSACTION SNAPSHOT must be called before any query");
    require(IsolationUsesXactSnapshot(), unsupported,
            "a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ");
    StringInfoData file = status_ask(server, STATUS_SNAPSHOT, name, strlen(name) + 1).replies;
    Oid database;
    int isolation, is_read_only;
    if (sscanf(file.data, "vxid:%*s pid:%*d dbid:%u iso:%d ro:%d", &database, &isolation, &is_read_only) != 3)
        ereport(ERROR, errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("snapshot \"%s\" does not exist", name));
    if (IsolationIsSerializable()) {
        require(isolation == XACT_SERIALIZABLE, unsupported,
                "a serializable transaction cannot import a snapshot from a non-serializable transaction");
        require(XactReadOnly || !is_read_only, unsupported,
                "a non-read-only serializable transaction cannot import a snapshot from a read-only transaction");
        require(!XactReadOnly || !XactDeferrable, unsupported,
                "a snapshot-importing transaction must not be READ ONLY DEFERRABLE");
    }
    require(database == MyDatabaseId, unsupported, "cannot import a snapshot from a different database");
    Moment moment;
    memcpy(&moment, file.data + file.len - sizeof moment, sizeof moment);
    return moment;
}

bool snapshot_import_foreign(char **name) {
    int32 backend = backend_in(*name);
    int server = server_of_pid(backend);
    if (server == 0) return false;
    if (server == server_number) {
        *name = name_with(local_pid(backend), *name);
        return false;
    }
    Moment moment = fetch_moment(server, *name);
    /* A read as of an old snapshot must use the former storage of each table that was rewritten since. This server
     * knows only the rewrites since it copied the catalog at its start, so refuse a snapshot from before that.
     */
    if (moment < servers_catalog_moment())
        ereport(ERROR, errcode(ERRCODE_SNAPSHOT_TOO_OLD), errmsg("snapshot \"%s\" is older than this server", *name),
                errhint("Export a new snapshot, or connect to another server."));
    snapshot_set_moment(moment);
    moment_refresh();
    foreign.transaction = MyProc->vxid.lxid;
    foreign.time = gateway_last_heard();
    return true;
}

Moment snapshot_foreign_import_time(void) {
    return foreign.transaction == MyProc->vxid.lxid ? foreign.time : MOMENT_NEW;
}

void snapshot_report_change(const char *catalog) {
    ereport(ERROR, errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
            errmsg("%s has changed between the snapshot's export and its import on another server", catalog),
            errhint("Try again with a new snapshot, or connect all its sessions to one server."));
}

bool snapshot_is_imported(void) {
    return last_to_import == MyProc->vxid.lxid || foreign.transaction == MyProc->vxid.lxid;
}

bool snapshot_is_imported_before(Relation index) {
    return last_to_import == MyProc->vxid.lxid &&
           XidInMVCCSnapshot(HeapTupleHeaderGetXmin(index->rd_indextuple->t_data), GetTransactionSnapshot());
}

/* Changes a snapshot so that it sees the committed transactions `xids`, which all precede `end`. A snapshot hides the
 * xids in `xip`, and all from `xmax` on. So raise `xmax` to `end`, and rebuild `xip` from the old list and the xids
 * that `xmax` has passed, leaving out `xids`.
 */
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
    /* The list of subtransactions wasn't updated. Marking it as overflowed makes PostgreSQL ignore it, and look up each
     * subtransaction's top-level xid in `xip` instead.
     */
    snapshot->suboverflowed = true;
}

/* Replaces pg_current_snapshot() with a result that agrees with the statement's read timestamp. Computing it can take
 * requests to all servers, and a query may call it for each row. So the last result is reused while the transaction and
 * the timestamp stay the same.
 */
static Datum current_snapshot(PG_FUNCTION_ARGS) {
    static struct {
        LocalTransactionId transaction;
        Moment moment;
        Datum answer;
    } last;
    if (!ActiveSnapshotSet()) return pg_current_snapshot(fcinfo);
    Moment *moment = view_of(GetActiveSnapshot()).moment;
    moment_resolve(moment);
    bool has_last = last.transaction == MyProc->vxid.lxid;
    if (has_last && last.moment == *moment) return datumCopy(last.answer, false, -1);
    Datum answer = global_snapshot_datum(*moment);
    Bytes kept = bytes_copy(TopTransactionContext, (Bytes){DatumGetPointer(answer), VARSIZE(DatumGetPointer(answer))});
    if (has_last) pfree(DatumGetPointer(last.answer));
    last.transaction = MyProc->vxid.lxid;
    last.moment = *moment;
    last.answer = PointerGetDatum(kept.data);
    return answer;
}

void snapshots_init(void) {
    status_handlers[STATUS_SNAPSHOT] = send_file;
    builtin_replace(F_PG_EXPORT_SNAPSHOT, export_snapshot);
    builtin_replace(F_PG_CURRENT_SNAPSHOT, current_snapshot);
    builtin_replace(F_TXID_CURRENT_SNAPSHOT, current_snapshot);
}
