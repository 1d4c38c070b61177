/* Puts the cluster's process ids into the answer to a login, into notifications, and into pg_backend_pid(). */

#include "process_ids.h"

#include "builtins.h"

#include "libpq/libpq.h"
#include "libpq/protocol.h"
#include "miscadmin.h"
#include "port/pg_bswap.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"

int server_number;
bool local_views;

static PQcommMethods methods;
static const PQcommMethods *next_methods;

/* Both messages begin with a process id. A notification from another server has the cluster's id already. */
static int on_message(char type, const char *body, size_t length) {
    if (type != PqMsg_BackendKeyData && type != PqMsg_NotificationResponse)
        return next_methods->putmessage(type, body, length);
    uint32 *copy = memcpy(palloc(length), body, length);
    if (server_of_pid(pg_ntoh32(*copy)) == 0) *copy = pg_hton32(cluster_pid(pg_ntoh32(*copy)));
    int result = next_methods->putmessage(type, (char *)copy, length);
    pfree(copy);
    return result;
}

static Datum backend_pid(PG_FUNCTION_ARGS) { PG_RETURN_INT32(local_views ? MyProcPid : cluster_pid(MyProcPid)); }

void process_ids_init(void) {
    DefineCustomIntVariable("ourodb.server_number", "The upper bits of this server's process ids.", NULL,
                            &server_number, 0, 0, server_of_pid(PG_INT32_MAX), PGC_POSTMASTER, 0, NULL, NULL, NULL);
    DefineCustomBoolVariable("ourodb.local_views", "Shows only this server's processes, locks and counters.", NULL,
                             &local_views, false, PGC_SUSET, 0, NULL, NULL, NULL);
    next_methods = PqCommMethods;
    methods = *next_methods;
    methods.putmessage = on_message;
    PqCommMethods = &methods;
    builtin_replace(F_PG_BACKEND_PID, backend_pid);
}
