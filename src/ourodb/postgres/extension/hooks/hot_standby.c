/* Keeps the sessions of a standby cluster read-only, and applies ourodb.max_lag. See docs/internals/standby.md.
 *
 * PostgreSQL does all this by RecoveryInProgress(), which is false here. Drivers and frameworks choose servers and retry
 * by what a hot standby answers, so this file gives the same answers. The gateway refuses whatever write gets past it.
 */

#include "postgres.h"

#include "hot_standby.h"

#include "../transaction/replay_position.h"
#include "recovery_functions.h"

#include "access/xact.h"
#include "catalog/pg_class.h"
#include "executor/executor.h"
#include "libpq/auth.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "tcop/utility.h"
#include "utils/guc_tables.h"

static ClientAuthentication_hook_type next_authentication;
static ExecutorStart_hook_type next_start;
static ProcessUtility_hook_type next_utility;
static GucBoolCheckHook next_read_only_check;

static const PQcommMethods *next_methods;
static PQcommMethods methods;
static bool is_logging_in;
static bool owes_acceptance;

/* Logins */

static void send_acceptance(void) {
    if (!owes_acceptance) return;
    owes_acceptance = false;
    next_methods->putmessage(PqMsg_AuthenticationRequest, (char *)&(uint32){AUTH_REQ_OK}, sizeof(uint32));
}

/* libpq tries its next host after 57P03 only if AuthenticationOk hasn't come yet. But PostgreSQL sends that before it
 * applies the settings of the role and the database, which may have the bound. So that message waits for the check.
 */
static int on_message(char type, const char *body, size_t length) {
    if (!is_logging_in) return next_methods->putmessage(type, body, length);
    if (type == PqMsg_AuthenticationRequest) {
        owes_acceptance = true;
        return 0;
    }
    send_acceptance();
    return next_methods->putmessage(type, body, length);
}

static void on_authentication(Port *port, int status) {
    next_authentication(port, status);
    XactReadOnly = DefaultXactReadOnly = true;
    if (status != STATUS_OK || am_walsender) return;
    is_logging_in = true;
    next_methods = PqCommMethods;
    methods = *next_methods;
    methods.putmessage = on_message;
    PqCommMethods = &methods;
}

/* A login is one transaction, and has all its settings by the end of that. */
static void on_transaction(XactEvent event, void *argument) {
    if (!is_logging_in || event != XACT_EVENT_PRE_COMMIT) return;
    int64 lag_ms = replay_excessive_lag_ms();
    is_logging_in = false;
    if (lag_ms > 0) replay_report_lag(FATAL, lag_ms);
    send_acceptance();
}

/* Statements */

static void check_lag(void) {
    int64 lag_ms = replay_excessive_lag_ms();
    if (lag_ms > 0) replay_report_lag(ERROR, lag_ms);
}

/* Queries of the catalog and of functions go on, so that a monitor can still ask for the lag. */
static bool reads_tables(const PlannedStmt *plan) {
    foreach_node(RangeTblEntry, entry, plan->rtable) {
        bool has_rows = RELKIND_HAS_STORAGE(entry->relkind) || entry->relkind == RELKIND_PARTITIONED_TABLE;
        if (entry->rtekind == RTE_RELATION && entry->relid >= FirstNormalObjectId && has_rows) return true;
    }
    return false;
}

/* The check comes before the plan takes its moment, which then covers the position that has passed. */
static void on_start(QueryDesc *query, int flags) {
    if (replay_lag_is_bounded() && AmRegularBackendProcess() && reads_tables(query->plannedstmt)) check_lag();
    next_start(query, flags);
}

/* Whether a read-only transaction may run the statement, and a server in recovery may not. It follows PostgreSQL's
 * ClassifyUtilityCommandAsReadOnly, except for ALTER SYSTEM, whose settings are stored and come from the primary.
 */
static bool is_refused_in_recovery(Node *statement) {
    switch (nodeTag(statement)) {
    case T_AlterSystemStmt:
    case T_ClusterStmt:
    case T_ListenStmt:
    case T_NotifyStmt:
    case T_ReindexStmt:
    case T_VacuumStmt: return true;
    case T_CopyStmt: return ((CopyStmt *)statement)->is_from;
    case T_LockStmt: return ((LockStmt *)statement)->mode > RowExclusiveLock;
    case T_TransactionStmt: {
        TransactionStmtKind kind = ((TransactionStmt *)statement)->kind;
        return kind == TRANS_STMT_PREPARE || kind == TRANS_STMT_COMMIT_PREPARED || kind == TRANS_STMT_ROLLBACK_PREPARED;
    }
    default: return false;
    }
}

/* GetCommandLogLevel looks into the statement that these three name. */
static bool is_ddl(Node *statement) {
    if (IsA(statement, ExplainStmt) || IsA(statement, PrepareStmt) || IsA(statement, ExecuteStmt)) return false;
    return GetCommandLogLevel(statement) == LOGSTMT_DDL;
}

/* utility.c prepares DDL before PostgreSQL refuses it, and may take locks for that or raise other errors. */
static void on_utility(PlannedStmt *planned, const char *text, bool is_read_only, ProcessUtilityContext context,
                       ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
                       QueryCompletion *completion) {
    Node *statement = planned->utilityStmt;
    if (is_refused_in_recovery(statement))
        ereport(ERROR, errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
                errmsg("cannot execute %s during recovery", CreateCommandName(statement)));
    if (is_ddl(statement)) PreventCommandIfReadOnly(CreateCommandName(statement));
    if (IsA(statement, CopyStmt) && ((CopyStmt *)statement)->relation) check_lag();
    next_utility(planned, text, is_read_only, context, parameters, environment, receiver, completion);
}

/* Settings */

static struct config_bool *setting(const char *name) {
    return (struct config_bool *)find_option(name, false, false, FATAL);
}

static const char *show_on(void) { return "on"; }

static bool check_read_only(bool *is_on, void **extra, GucSource source) {
    if (!next_read_only_check(is_on, extra, source)) return false;
    if (*is_on || !MyProcPort || !IsTransactionState()) return true;
    GUC_check_errcode(ERRCODE_FEATURE_NOT_SUPPORTED);
    GUC_check_errmsg("cannot set transaction read-write mode during recovery");
    return false;
}

/* No hook runs at a transaction's start, where PostgreSQL copies DefaultXactReadOnly. So a login sets that variable for
 * good, and default_transaction_read_only gets another one: on a hot standby too it can be set, and has no effect.
 */
static void keep_transactions_read_only(void) {
    static bool shown_default;
    shown_default = DefaultXactReadOnly;
    DefaultXactReadOnly = false;
    setting("default_transaction_read_only")->variable = &shown_default;
    next_read_only_check = setting("transaction_read_only")->check_hook;
    setting("transaction_read_only")->check_hook = check_read_only;
}

void hot_standby_init(void) {
    keep_transactions_read_only();
    setting("in_hot_standby")->show_hook = show_on;
    recovery_functions_init();
    next_authentication = ClientAuthentication_hook;
    ClientAuthentication_hook = on_authentication;
    next_start = ExecutorStart_hook;
    ExecutorStart_hook = on_start;
    next_utility = ProcessUtility_hook;
    ProcessUtility_hook = on_utility;
    RegisterXactCallback(on_transaction, NULL);
}
