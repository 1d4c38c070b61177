/* A library without SQL functions. It writes large objects as it loads, in a
 * hook, and in a background worker. */

#include "postgres.h"

#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_largeobject.h"
#include "fmgr.h"
#include "libpq/libpq-fs.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "storage/large_object.h"
#include "utils/snapmgr.h"

PG_MODULE_MAGIC;

enum { OF_WORKER = 1, OF_LOADING, OF_HOOK };

static object_access_hook_type next_hook;

static void append(Oid oid, const char *text) {
  LargeObjectDesc *opened = inv_open(oid, INV_WRITE, CurrentMemoryContext);
  inv_seek(opened, 0, SEEK_END);
  inv_write(opened, text, strlen(text));
  inv_close(opened);
  close_lo_relation(true);
}

/* Keeps a log of the large objects that are created and dropped. */
static void on_access(ObjectAccessType access, Oid class, Oid oid, int part,
                      void *argument) {
  if (next_hook)
    next_hook(access, class, oid, part, argument);
  if (class == LargeObjectRelationId)
    append(OF_HOOK, psprintf("%c%u", access == OAT_DROP ? '-' : '+', oid));
}

PGDLLEXPORT void work(Datum database);
void work(Datum database) {
  BackgroundWorkerUnblockSignals();
  BackgroundWorkerInitializeConnectionByOid(DatumGetObjectId(database),
                                            InvalidOid, 0);
  StartTransactionCommand();
  PushActiveSnapshot(GetTransactionSnapshot());
  append(inv_create(OF_WORKER), "worker");
  PopActiveSnapshot();
  CommitTransactionCommand();
}

static void run_worker(void) {
  BackgroundWorker worker = {
      .bgw_name = "writer of a large object",
      .bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION,
      .bgw_start_time = BgWorkerStart_RecoveryFinished,
      .bgw_restart_time = BGW_NEVER_RESTART,
      .bgw_library_name = OWN_PATH,
      .bgw_function_name = "work",
      .bgw_main_arg = ObjectIdGetDatum(MyDatabaseId),
      .bgw_notify_pid = MyProcPid,
  };
  BackgroundWorkerHandle *handle;
  if (!RegisterDynamicBackgroundWorker(&worker, &handle))
    elog(ERROR, "there is no room for the worker");
  WaitForBackgroundWorkerShutdown(handle);
}

void _PG_init(void) {
  if (AmBackgroundWorkerProcess())
    return;
  run_worker();
  append(inv_create(OF_LOADING), "loading");
  inv_create(OF_HOOK);
  next_hook = object_access_hook;
  object_access_hook = on_access;
}
