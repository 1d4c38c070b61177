/* Starts and connects background workers. */

#include "workers.h"

#include "bounds.h"

#include "miscadmin.h"
#include "nodes/pg_list.h"
#include "postmaster/interrupt.h"
#include "utils/guc.h"
#include "utils/varlena.h"

enum { OWN_WORKERS = 8 };

int workers_of_users;

void workers_reserve(void) {
    workers_of_users = max_worker_processes;
    SetConfigOption("max_worker_processes", psprintf("%d", workers_of_users + OWN_WORKERS + LOCK_PROXIES_MAX),
                    PGC_POSTMASTER, PGC_S_OVERRIDE);
}

BackgroundWorker worker_named(const char *name, const char *function) {
    BackgroundWorker worker = {
        .bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION,
        .bgw_start_time = BgWorkerStart_RecoveryFinished,
        .bgw_restart_time = BGW_NEVER_RESTART,
    };
    List *libraries;
    SplitDirectoriesString(pstrdup(shared_preload_libraries_string), ',', &libraries);
    strlcpy(worker.bgw_library_name, linitial(libraries), sizeof worker.bgw_library_name);
    strlcpy(worker.bgw_name, name, sizeof worker.bgw_name);
    strlcpy(worker.bgw_function_name, function, sizeof worker.bgw_function_name);
    return worker;
}

void worker_connect(Oid database) {
    static const char *const SETTINGS[][2] = {
        {"lock_timeout", "0"},
        {"statement_timeout", "0"},
        {"transaction_timeout", "0"},
        {"default_transaction_isolation", "read committed"},
        {"default_transaction_read_only", "off"},
    };
    for (size_t i = 0; i < lengthof(SETTINGS); i++)
        SetConfigOption(SETTINGS[i][0], SETTINGS[i][1], PGC_SUSET, PGC_S_OVERRIDE);
    BackgroundWorkerInitializeConnectionByOid(database, InvalidOid,
                                              BGWORKER_BYPASS_ALLOWCONN | BGWORKER_BYPASS_ROLELOGINCHECK);
}

void worker_follow_settings(void) {
    if (!ConfigReloadPending) return;
    ConfigReloadPending = false;
    ProcessConfigFile(PGC_SIGHUP);
}
