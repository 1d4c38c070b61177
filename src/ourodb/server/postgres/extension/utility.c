/* Before a statement runs, this refuses what OuroDB lacks, chooses a table's access method, and removes CONCURRENTLY. */

#include "utility.h"

#include "adoption.h"
#include "databases.h"
#include "ourodb.h"
#include "refusals.h"
#include "sequences.h"
#include "snapshots.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"

/* folder.py gives the methods these names. */
#define STORED_METHOD "heap"
#define LOCAL_METHOD "local_heap"

static bool will_be_temporary(const RangeVar *table) {
    if (table->relpersistence == RELPERSISTENCE_TEMP) return true;
    if (table->schemaname) return strncmp(table->schemaname, "pg_temp", strlen("pg_temp")) == 0;
    List *schemas = fetch_search_path(false);
    return schemas && isTempNamespace(linitial_oid(schemas));
}

/* PostgreSQL rejects any other name: there is no third method. */
static void choose_method(char **method, bool is_temporary) {
    if (*method && strcmp(*method, STORED_METHOD) != 0 && strcmp(*method, LOCAL_METHOD) != 0) return;
    *method = pstrdup(is_temporary ? LOCAL_METHOD : STORED_METHOD);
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
    } else if (IsA(statement, ExplainStmt)) {
        Query *query = castNode(Query, ((ExplainStmt *)statement)->query);
        if (query->utilityStmt) choose_methods(query->utilityStmt);
    }
}

static void warn_of_lock(const char *command, const char *waiters) {
    ereport(WARNING, errmsg("OuroDB runs %s without CONCURRENTLY", command),
            errdetail("%s wait until the transaction has ended.", waiters));
}

static void remove_concurrently(Node *statement, bool is_top_level) {
    if (IsA(statement, IndexStmt) && ((IndexStmt *)statement)->concurrent) {
        PreventInTransactionBlock(is_top_level, "CREATE INDEX CONCURRENTLY");
        ((IndexStmt *)statement)->concurrent = false;
        warn_of_lock("CREATE INDEX", "Writes to the table");
    } else if (IsA(statement, RefreshMatViewStmt) && ((RefreshMatViewStmt *)statement)->concurrent) {
        if (((RefreshMatViewStmt *)statement)->skipData) return; /* PostgreSQL rejects the two together. */
        ((RefreshMatViewStmt *)statement)->concurrent = false;
        warn_of_lock("REFRESH MATERIALIZED VIEW", "Reads of the view");
    } else if (IsA(statement, ReindexStmt)) {
        foreach_node(DefElem, option, ((ReindexStmt *)statement)->params) {
            if (strcmp(option->defname, "concurrently") != 0 || !defGetBoolean(option)) continue;
            PreventInTransactionBlock(is_top_level, "REINDEX CONCURRENTLY");
            option->arg = (Node *)makeInteger(false);
            warn_of_lock("REINDEX", "Reads and writes of the table");
        }
    }
}

/* The statement, if it is a SET of this name. */
static VariableSetStmt *as_set(Node *statement, const char *name) {
    VariableSetStmt *set = IsA(statement, VariableSetStmt) ? (VariableSetStmt *)statement : NULL;
    return set && set->args && strcmp(set->name, name) == 0 ? set : NULL;
}

static void finish_statement(Node *statement) {
    if (IsA(statement, CopyStmt) && ((CopyStmt *)statement)->is_from) {
        sequences_cover_identities(RangeVarGetRelid(((CopyStmt *)statement)->relation, NoLock, false));
    }
    VariableSetStmt *import = as_set(statement, "TRANSACTION SNAPSHOT");
    if (import) snapshot_import_moment(strVal(&linitial_node(A_Const, import->args)->val));
}

static void on_utility(PlannedStmt *planned, const char *text, bool is_read_only, ProcessUtilityContext context,
                       ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver,
                       QueryCompletion *completion) {
    if (is_read_only) planned = copyObject(planned);
    Node *statement = planned->utilityStmt;
    /* folder.py types this. A function for it would stand in every catalog. */
    if (!IsUnderPostmaster && as_set(statement, "ourodb.adopt")) {
        adopt_catalog(atooid(ExtractSetVariableArgs((VariableSetStmt *)statement)));
        return;
    }
    refusals_check_statement(statement);
    choose_methods(statement);
    remove_concurrently(statement, context == PROCESS_UTILITY_TOPLEVEL);
    if (IsA(statement, CreatedbStmt)) database_will_be_created((CreatedbStmt *)statement);
    statement_run_utility(planned, text, false, context, parameters, environment, receiver, completion);
    finish_statement(statement);
}

void utility_init(void) { ProcessUtility_hook = on_utility; }
