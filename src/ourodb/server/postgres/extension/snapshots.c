/* The moment lies at the end of the snapshot's file. PostgreSQL ignores it there, and deletes the file in due time. */

#include "snapshots.h"

#include "builtins.h"
#include "transaction.h"

#include "access/htup_details.h"
#include "storage/fd.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/plancache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

static LocalTransactionId last_to_import;

static FILE *open_snapshot(const char *name, const char *mode) {
    return AllocateFile(psprintf("pg_snapshots/%s", name), mode);
}

static Datum export_snapshot(PG_FUNCTION_ARGS) {
    View view = view_of(GetActiveSnapshot());
    view_fix(view);
    Datum name = pg_export_snapshot(fcinfo);
    FILE *file = open_snapshot(TextDatumGetCString(name), PG_BINARY_A);
    if (!file || fwrite(view.moment, sizeof(Moment), 1, file) != 1 || FreeFile(file) != 0) {
        ereport(ERROR, errcode_for_file_access(), errmsg("could not write the snapshot's file: %m"));
    }
    return name;
}

void snapshot_import_moment(const char *name) {
    View view = view_of(GetTransactionSnapshot());
    FILE *file = open_snapshot(name, PG_BINARY_R);
    if (!file || fseek(file, -(long)sizeof(Moment), SEEK_END) != 0 || fread(view.moment, sizeof(Moment), 1, file) != 1) {
        ereport(ERROR, errcode_for_file_access(), errmsg("could not read the snapshot \"%s\": %m", name));
    }
    FreeFile(file);
    last_to_import = MyProc->vxid.lxid;
    ResetPlanCache();
}

bool snapshot_is_imported_before(Relation index) {
    return last_to_import == MyProc->vxid.lxid &&
           XidInMVCCSnapshot(HeapTupleHeaderGetXmin(index->rd_indextuple->t_data), GetTransactionSnapshot());
}

void snapshots_init(void) { builtin_replace(F_PG_EXPORT_SNAPSHOT, pg_export_snapshot, export_snapshot); }
