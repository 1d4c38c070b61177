/* Runs the loop of a replication connection in PostgreSQL's place, which has no hook for its commands.
 *
 * The loop begins inside the flush of a ReadyForQuery, and never returns. An error leaves it for PostgreSQL's own
 * recovery, whose next ReadyForQuery begins it again.
 */

#include "postgres.h"

#include "walsender.h"

#include "../base/errors.h"
#include "../base/oldest_moments.h"
#include "../transaction/snapshots.h"
#include "plugins.h"
#include "slot_functions.h"
#include "streaming.h"

#include "access/printtup.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "executor/executor.h"
#include "libpq/libpq.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "parser/analyze.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/backend_status.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"

#define PHYSICAL "physical replication connections"
#define PHYSICAL_HINT "Use ouro backup or pg_dump, or logical replication with replication=database."

enum { RESULT_COLUMNS = 4, IDLE_MS = 60 * 1000 };

static const PQcommMethods *next_methods;
static char last_type;
static bool is_looping;

static void check_not_aborted(Node *statement) {
    TransactionStmtKind kind =
        IsA(statement, TransactionStmt) ? ((TransactionStmt *)statement)->kind : TRANS_STMT_BEGIN;
    bool is_way_out = kind == TRANS_STMT_COMMIT || kind == TRANS_STMT_ROLLBACK || kind == TRANS_STMT_ROLLBACK_TO;
    if (IsAbortedTransactionBlockState() && !is_way_out)
        ereport(ERROR, errcode(ERRCODE_IN_FAILED_SQL_TRANSACTION),
                errmsg("current transaction is aborted, commands ignored until end of transaction block"));
}

static QueryCompletion run_statement(RawStmt *statement, const char *text) {
    check_not_aborted(statement->stmt);
    MemoryContext caller = MemoryContextSwitchTo(MessageContext);
    bool needs_snapshot = analyze_requires_snapshot(statement);
    if (needs_snapshot) PushActiveSnapshot(GetTransactionSnapshot());
    List *plans = pg_plan_queries(pg_analyze_and_rewrite_fixedparams(statement, text, NULL, 0, NULL), text, 0, NULL);
    if (needs_snapshot) PopActiveSnapshot();
    Portal portal = CreatePortal("", true, true);
    portal->visible = false;
    PortalDefineQuery(portal, NULL, text, CreateCommandTag(statement->stmt), plans, NULL);
    PortalStart(portal, NULL, 0, InvalidSnapshot);
    PortalSetResultFormat(portal, 0, NULL);
    DestReceiver *client = CreateDestReceiver(DestRemote);
    SetRemoteDestReceiverParams(client, portal);
    MemoryContextSwitchTo(caller);
    QueryCompletion completion;
    PortalRun(portal, FETCH_ALL, true, client, client, &completion);
    PortalDrop(portal, false);
    return completion;
}

/* Several statements form one transaction, as in any simple query. */
static void run_sql(const char *text) {
    StartTransactionCommand();
    MemoryContextSwitchTo(MessageContext);
    List *statements = pg_parse_query(text);
    foreach_node(RawStmt, statement, statements) {
        if (statement != linitial(statements)) StartTransactionCommand();
        if (list_length(statements) > 1) BeginImplicitTransactionBlock();
        if (StatementTimeout > 0) enable_timeout_after(STATEMENT_TIMEOUT, StatementTimeout);
        QueryCompletion completion = run_statement(statement, text);
        disable_timeout(STATEMENT_TIMEOUT, false);
        if (statement == llast(statements)) EndImplicitTransactionBlock();
        CommitTransactionCommand();
        EndCommand(&completion, DestRemote, false);
    }
    if (statements) return;
    CommitTransactionCommand();
    NullCommand(DestRemote);
}

/* Each column has its name, and its text or NULL. */
static void send_row(const char *columns[RESULT_COLUMNS][2]) {
    TupleDesc description = CreateTemplateTupleDesc(RESULT_COLUMNS);
    Datum values[RESULT_COLUMNS];
    bool nulls[RESULT_COLUMNS];
    for (int i = 0; i < RESULT_COLUMNS; i++) {
        bool is_number = strcmp(columns[i][0], "timeline") == 0;
        TupleDescInitBuiltinEntry(description, i + 1, columns[i][0], is_number ? INT8OID : TEXTOID, -1, 0);
        nulls[i] = !columns[i][1];
        values[i] = nulls[i] ? 0 : is_number ? Int64GetDatum(atoi(columns[i][1])) : CStringGetTextDatum(columns[i][1]);
    }
    TupOutputState *result =
        begin_tup_output_tupdesc(CreateDestReceiver(DestRemoteSimple), description, &TTSOpsVirtual);
    do_tup_output(result, values, nulls);
    end_tup_output(result);
}

static void identify_system(void) {
    send_row((const char *[][2]){{"systemid", psprintf(UINT64_FORMAT, GetSystemIdentifier())},
                                 {"timeline", "1"},
                                 {"xlogpos", lsn_text(lsn_behind(moment_durable()))},
                                 {"dbname", get_database_name(MyDatabaseId)}});
}

static DefElem *option_named(List *options, const char *name) {
    foreach_node(DefElem, option, options) {
        if (strcmp(option->defname, name) == 0) return option;
    }
    return NULL;
}

static bool is_on(List *options, const char *name) {
    return option_named(options, name) && defGetBoolean(option_named(options, name));
}

static void create_slot(CreateReplicationSlotCmd *command) {
    if (command->kind != REPLICATION_KIND_LOGICAL) refuse(PHYSICAL, PHYSICAL_HINT);
    Slot slot = slot_wanted(command->slotname, plugin_named(command->plugin), command->temporary,
                            is_on(command->options, "two_phase"));
    slot.fails_over = is_on(command->options, "failover");
    DefElem *option = option_named(command->options, "snapshot");
    const char *snapshot = option ? defGetString(option) : "export";
    bool uses = strcmp(snapshot, "use") == 0, exports = strcmp(snapshot, "export") == 0;
    if (!uses && !exports && strcmp(snapshot, "nothing") != 0)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("the option SNAPSHOT is 'export', 'use' or 'nothing', and not \"%s\"", snapshot));
    if (uses) snapshot_check_settable();
    if (exports && !pg_strong_random(&slot.snapshot, sizeof slot.snapshot))
        elog(ERROR, "could not draw a random number");
    slot = slot_create(slot, NULL);
    if (exports) oldest_moment_export(time_before(slot.confirmed));
    if (uses) snapshot_set_moment(time_before(slot.confirmed));
    send_row((const char *[][2]){{"slot_name", NameStr(slot.name)},
                                 {"consistent_point", lsn_text(slot.confirmed)},
                                 {"snapshot_name", exports ? slot_snapshot_name(&slot) : NULL},
                                 {"output_plugin", plugin_name(slot.plugin)}});
}

static void alter_slot(AlterReplicationSlotCmd *command) {
    slot_wanted(command->slotname, PLUGIN_PGOUTPUT, false, is_on(command->options, "two_phase"));
    if (option_named(command->options, "failover"))
        slot_set_failover(command->slotname, is_on(command->options, "failover"));
}

/* Runs a replication command, and returns its tag. */
static const char *run_command(Node *command) {
    switch (nodeTag(command)) {
    case T_IdentifySystemCmd: identify_system(); return "IDENTIFY_SYSTEM";
    case T_CreateReplicationSlotCmd: create_slot((CreateReplicationSlotCmd *)command); return "CREATE_REPLICATION_SLOT";
    case T_AlterReplicationSlotCmd: alter_slot((AlterReplicationSlotCmd *)command); return "ALTER_REPLICATION_SLOT";
    case T_DropReplicationSlotCmd:
        slot_drop(((DropReplicationSlotCmd *)command)->slotname, ((DropReplicationSlotCmd *)command)->wait);
        return "DROP_REPLICATION_SLOT";
    case T_StartReplicationCmd:
        if (((StartReplicationCmd *)command)->kind != REPLICATION_KIND_LOGICAL) refuse(PHYSICAL, PHYSICAL_HINT);
        PreventInTransactionBlock(true, "START_REPLICATION");
        return "START_REPLICATION";
    default: refuse(PHYSICAL, PHYSICAL_HINT);
    }
}

static void run_query(const char *text) {
    yyscan_t scanner;
    Node *command = NULL;
    replication_scanner_init(text, &scanner);
    if (replication_scanner_is_replication_command(scanner) && replication_yyparse(&command, scanner) != 0)
        ereport(ERROR, errcode(ERRCODE_SYNTAX_ERROR), errmsg("could not parse the replication command"));
    replication_scanner_finish(scanner);
    if (!command || IsA(command, VariableShowStmt)) {
        run_sql(text);
        return;
    }
    check_not_aborted(command);
    StartTransactionCommand();
    const char *tag = run_command(command);
    CommitTransactionCommand();
    MemoryContextSwitchTo(MessageContext);
    if (IsA(command, StartReplicationCmd)) streaming_run((StartReplicationCmd *)command);
    EndReplicationCommand(tag);
}

/* Waits for a message, and returns its type. Meanwhile the process heeds signals, for which DROP DATABASE waits. */
static int await_message(void) {
    for (;; streaming_wait(IDLE_MS)) {
        QueryCancelPending = false;
        CHECK_FOR_INTERRUPTS();
        unsigned char type;
        pq_startmsgread();
        int found = pq_getbyte_if_available(&type);
        if (found != 0) return found > 0 ? type : EOF;
        pq_endmsgread();
    }
}

/* After an error a client may still send messages of its stream. */
static const char *read_query(void) {
    for (;;) {
        MemoryContextSwitchTo(MessageContext);
        MemoryContextReset(MessageContext);
        int type = await_message();
        StringInfo message = streaming_read_message(type);
        if (type == PqMsg_Query) return pq_getmsgstring(message);
        if (type != PqMsg_CopyData && type != PqMsg_CopyDone && type != PqMsg_CopyFail)
            ereport(FATAL, errcode(ERRCODE_PROTOCOL_VIOLATION),
                    errmsg("extended query protocol not supported in a replication connection"));
    }
}

pg_noreturn static void loop(void) {
    is_looping = true;
    disable_timeout(IDLE_SESSION_TIMEOUT, false);
    disable_timeout(IDLE_IN_TRANSACTION_SESSION_TIMEOUT, false);
    /* An error outside a transaction has had no abort. */
    gateway_unlock(CONNECTION_SIDE, InvalidSubTransactionId);
    for (;; ReadyForQuery(DestRemote)) {
        debug_query_string = read_query();
        /* PostgreSQL promises a slot's snapshot until the next command. */
        oldest_moment_export(0);
        SetCurrentStatementStartTimestamp();
        pgstat_report_activity(STATE_RUNNING, debug_query_string);
        run_query(debug_query_string);
        debug_query_string = NULL;
        pgstat_report_activity(IsTransactionBlock() ? STATE_IDLEINTRANSACTION : STATE_IDLE, NULL);
        InvalidateCatalogSnapshotConditionally();
        ReportChangedGUCOptions();
    }
}

static int on_message(char type, const char *body, size_t length) {
    last_type = type;
    return next_methods->putmessage(type, body, length);
}

static int on_flush(void) {
    int status = next_methods->flush();
    if (!is_looping && last_type == PqMsg_ReadyForQuery) loop();
    return status;
}

static void on_reset(void) {
    is_looping = false;
    last_type = 0;
    next_methods->comm_reset();
}

void walsender_take_over(void) {
    static PQcommMethods methods;
    if (!am_db_walsender) refuse(PHYSICAL, PHYSICAL_HINT);
    methods = *(next_methods = PqCommMethods);
    methods.putmessage = on_message;
    methods.flush = on_flush;
    methods.comm_reset = on_reset;
    PqCommMethods = &methods;
}
