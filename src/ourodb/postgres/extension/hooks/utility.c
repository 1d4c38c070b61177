/* Before a statement runs, this refuses what OuroDB lacks, and chooses a table's access method. */

#include "utility.h"

#include "../base/errors.h"
#include "../catalog/adoption.h"
#include "../catalog/collations.h"
#include "../catalog/counted_sequences.h"
#include "../catalog/databases.h"
#include "../catalog/rescue.h"
#include "../feed/slots.h"
#include "../large_objects/object_rights.h"
#include "../servers/notifications.h"
#include "../servers/training_copies.h"
#include "../transaction/as_of.h"
#include "../transaction/catalog_version.h"
#include "../transaction/descriptors.h"
#include "../transaction/oids.h"
#include "../transaction/snapshots.h"
#include "../write/unique_checks.h"
#include "alter_system.h"
#include "executor_hooks.h"
#include "logins.h"
#include "refusals.h"
#include "reindexing.h"
#include "skip_locked.h"

#include "access/tableam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_am.h"
#include "catalog/pg_class.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "parser/parse_func.h"
#include "tcop/pquery.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

/* folder.py gives the methods these names. */
#define STORED_METHOD "heap"
#define STORED_HANDLER "ourodb_handler"
#define LOCAL_METHOD "local_heap"

static bool will_be_temporary(const RangeVar *table) {
    if (table->relpersistence == RELPERSISTENCE_TEMP) return true;
    if (table->schemaname) return strncmp(table->schemaname, "pg_temp", strlen("pg_temp")) == 0;
    List *schemas = fetch_search_path(false);
    return schemas && isTempNamespace(linitial_oid(schemas));
}

/* Every method but the local one has our handler. PostgreSQL rejects an unknown name. */
static void choose_method(char **method, bool is_temporary) {
    const char *name = *method ? *method : default_table_access_method;
    if (is_temporary && OidIsValid(get_table_am_oid(name, true))) *method = pstrdup(LOCAL_METHOD);
    else if (strcmp(name, LOCAL_METHOD) == 0) *method = pstrdup(STORED_METHOD);
}

/* A second name for heap becomes one for our method. PostgreSQL rejects a function that is no handler. */
static void choose_handler(CreateAmStmt *statement) {
    Oid handler = LookupFuncName(statement->handler_name, 1, &(Oid){INTERNALOID}, false);
    if (get_func_rettype(handler) != TABLE_AM_HANDLEROID) return;
    if (handler >= FirstNormalObjectId) {
        refuse("other access methods for tables", "Use heap. Run pg_dump with --no-table-access-method.");
    }
    statement->handler_name = list_make2(makeString("pg_catalog"), makeString(STORED_HANDLER));
}

static void keep_method(AlterTableStmt *statement) {
    foreach_node(AlterTableCmd, command, statement->cmds) {
        if (command->subtype != AT_SetAccessMethod) continue;
        Oid table = RangeVarGetRelid(statement->relation, NoLock, true);
        if (!OidIsValid(table) || (!command->name && get_rel_relkind(table) == RELKIND_PARTITIONED_TABLE)) continue;
        choose_method(&command->name, get_rel_persistence(table) == RELPERSISTENCE_TEMP);
    }
}

static void choose_methods(Node *statement) {
    if (IsA(statement, CreateStmt)) {
        CreateStmt *create = (CreateStmt *)statement;
        if (create->partspec && !create->accessMethod) return;
        choose_method(&create->accessMethod, will_be_temporary(create->relation));
    } else if (IsA(statement, CreateTableAsStmt)) {
        IntoClause *into = ((CreateTableAsStmt *)statement)->into;
        choose_method(&into->accessMethod, will_be_temporary(into->rel));
    } else if (IsA(statement, AlterTableStmt)) {
        keep_method((AlterTableStmt *)statement);
    } else if (IsA(statement, CreateAmStmt) && ((CreateAmStmt *)statement)->amtype == AMTYPE_TABLE) {
        choose_handler((CreateAmStmt *)statement);
    } else if (IsA(statement, ExplainStmt)) {
        Query *query = castNode(Query, ((ExplainStmt *)statement)->query);
        if (query->utilityStmt) choose_methods(query->utilityStmt);
    }
}

static bool may_make_spaces(Node *statement) {
    switch (nodeTag(statement)) {
    case T_CreateStmt: return !will_be_temporary(((CreateStmt *)statement)->relation);
    case T_CreateTableAsStmt: return !will_be_temporary(((CreateTableAsStmt *)statement)->into->rel);
    case T_ExplainStmt: return castNode(Query, ((ExplainStmt *)statement)->query)->utilityStmt != NULL;
    case T_AlterTableStmt:
    case T_ClusterStmt:
    case T_CreatedbStmt:
    case T_IndexStmt:
    case T_RefreshMatViewStmt:
    case T_ReindexStmt:
    case T_TruncateStmt:
    case T_VacuumStmt: return true;
    default: return false;
    }
}

/* The statement, if it is a SET of this name. */
static VariableSetStmt *as_set(Node *statement, const char *name) {
    VariableSetStmt *set = IsA(statement, VariableSetStmt) ? (VariableSetStmt *)statement : NULL;
    return set && set->args && strcmp(set->name, name) == 0 ? set : NULL;
}

static const char *snapshot_named_in(Node *statement) {
    VariableSetStmt *import = as_set(statement, "TRANSACTION SNAPSHOT");
    return import ? strVal(&linitial_node(A_Const, import->args)->val) : NULL;
}

static void finish_statement(Node *statement) {
    notifications_note_statement(statement);
    sequences_after_statement(statement);
    if (snapshot_named_in(statement)) snapshot_import_moment(snapshot_named_in(statement));
}

static bool is_rescue(Node *statement) {
    return is_as_of && IsA(statement, CreatedbStmt) && database_option((CreatedbStmt *)statement, "template");
}

/* A failed copy drops its database, which needs a commit before the error. */
static void finish_rescue(Rescue rescue, const char *name) {
    statement_next_transaction();
    as_of_suspend();
    ErrorData *error = rescue_fill(rescue, name);
    if (!error) return;
    statement_next_transaction();
    ereport(ERROR, errcode(error->sqlerrcode), errmsg("%s", error->message));
}

static void on_utility(PlannedStmt *planned, const char *text, bool is_read_only, ProcessUtilityContext context,
                       ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
                       QueryCompletion *completion) {
    /* A cached plan owns a read-only statement, and choose_methods changes it. */
    if (is_read_only) planned = copyObject(planned);
    Node *statement = planned->utilityStmt;
    /* folder.py types this. A function for it would stand in every catalog. */
    if (!IsUnderPostmaster && as_set(statement, "ourodb.adopt")) {
        adopt_catalog(atooid(ExtractSetVariableArgs((VariableSetStmt *)statement)));
        return;
    }
    if (IsA(statement, AlterSystemStmt)) {
        alter_system((AlterSystemStmt *)statement, context == PROCESS_UTILITY_TOPLEVEL);
        return;
    }
    Moment of_slot = snapshot_named_in(statement) ? slot_snapshot_moment(snapshot_named_in(statement)) : MOMENT_NEW;
    if (of_slot != MOMENT_NEW) {
        snapshot_set_moment(of_slot);
        return;
    }
    VariableSetStmt *import = as_set(statement, "TRANSACTION SNAPSHOT");
    if (import && snapshot_import_foreign(&linitial_node(A_Const, import->args)->val.sval.sval)) return;
    if (PlannedStmtRequiresSnapshot(planned)) catalog_version_refresh();
    if (!IsA(statement, TransactionStmt)) claims_settle_put_off();
    Rescue rescue = {0};
    if (is_rescue(statement)) {
        PreventInTransactionBlock(context == PROCESS_UTILITY_TOPLEVEL, "CREATE DATABASE");
        as_of_suspend();
        rescue = rescue_prepare((CreatedbStmt *)statement);
    }
    refusals_check_statement(statement);
    choose_methods(statement);
    descriptors_before_statement(statement);
    if (GetCommandLogLevel(statement) == LOGSTMT_DDL) oids_prepare();
    if (may_make_spaces(statement)) oids_skip_taken(IsA(statement, CreatedbStmt) ? InvalidOid : MyDatabaseId);
    if (IsA(statement, AlterTableStmt)) training_copies_before_alter((AlterTableStmt *)statement);
    if (IsA(statement, ReindexStmt) && reindex_one_by_one(planned, text, context)) return;
    if (IsA(statement, VacuumStmt) && skip_locked_run(planned, text, context)) return;
    if (IsA(statement, CreatedbStmt)) database_will_be_created((CreatedbStmt *)statement);
    /* PostgreSQL would warn that nobody can subscribe. If an error leaves this level, the local log only grows. */
    if (IsA(statement, CreatePublicationStmt)) wal_level = WAL_LEVEL_LOGICAL;
    PlannedStmt rest = *planned;
    RightsWork rights = object_rights_begin(&rest.utilityStmt);
    if (rest.utilityStmt)
        statement_run_utility(&rest, text, false, context, parameters, environment, receiver, completion);
    wal_level = WAL_LEVEL_REPLICA;
    object_rights_finish(rights);
    finish_statement(statement);
    if (OidIsValid(rescue.source)) finish_rescue(rescue, ((CreatedbStmt *)statement)->dbname);
}

void utility_init(void) {
    alter_system_init();
    logins_init();
    ProcessUtility_hook = on_utility;
}
