/* Counts a login against the sessions of all servers. PostgreSQL's own check sees only this server's.
 *
 * As in PostgreSQL, a login counts itself before it looks. So two at once may both fail, but never both pass.
 */

#include "postgres.h"

#include "connection_limits.h"

#include "../base/status.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/procarray.h"
#include "utils/syscache.h"

static void count_sessions(StringInfo request, StringInfo reply) {
    pq_sendint32(reply, CountUserBackends(pq_getmsgint(request, 4)));
    pq_sendint32(reply, CountDBConnections(pq_getmsgint(request, 4)));
}

static void check_limits(void) {
    HeapTuple role_row = SearchSysCacheCopy1(AUTHOID, ObjectIdGetDatum(GetAuthenticatedUserId()));
    HeapTuple database_row = SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(MyDatabaseId));
    if (!role_row || !database_row) return;
    Form_pg_authid role = (Form_pg_authid)GETSTRUCT(role_row);
    Form_pg_database database = (Form_pg_database)GETSTRUCT(database_row);
    if (role->rolsuper || (role->rolconnlimit < 0 && database->datconnlimit < 0)) return;
    uint32 request[] = {pg_hton32(role->oid), pg_hton32(database->oid)};
    StringInfoData replies = status_ask(ALL_SERVERS, STATUS_CONNECTIONS, request, sizeof request).replies;
    int of_role = 0, of_database = 0;
    while (replies.cursor < replies.len) {
        of_role += pq_getmsgint(&replies, 4);
        of_database += pq_getmsgint(&replies, 4);
    }
    if (role->rolconnlimit >= 0 && of_role > role->rolconnlimit)
        ereport(FATAL, errcode(ERRCODE_TOO_MANY_CONNECTIONS),
                errmsg("too many connections for role \"%s\"", NameStr(role->rolname)));
    if (database->datconnlimit >= 0 && of_database > database->datconnlimit)
        ereport(FATAL, errcode(ERRCODE_TOO_MANY_CONNECTIONS),
                errmsg("too many connections for database \"%s\"", NameStr(database->datname)));
}

/* PostgreSQL has no hook behind its own checks. But they run in the login's transaction, whose commit follows them. */
static void on_transaction(XactEvent event, void *argument) {
    if (event == XACT_EVENT_PRE_COMMIT && IsInitProcessingMode() && AmRegularBackendProcess()) check_limits();
}

void connection_limits_init(void) {
    status_handlers[STATUS_CONNECTIONS] = count_sessions;
    RegisterXactCallback(on_transaction, NULL);
}
