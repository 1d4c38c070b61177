/* Refuses statements, functions and settings that would work on this server alone, or promise more than the store does.
 */

#include "refusals.h"

#include "../base/builtins.h"
#include "../base/errors.h"
#include "../catalog/libraries.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_shdepend.h"
#include "nodes/parsenodes.h"
#include "utils/fmgroids.h"
#include "utils/guc_tables.h"

#define COPIES_HINT "The cluster replicates all tables. For a copy elsewhere, use ouro backup or pg_dump."

/* Only a query's plan adds the dependencies of large objects to that catalog's rows (object_dependencies.c). */
static void check_copy(const CopyStmt *copy) {
    if (copy->relation && !copy->is_from && strcmp(copy->relation->relname, "pg_shdepend") == 0 &&
        RangeVarGetRelid(copy->relation, NoLock, true) == SharedDependRelationId)
        refuse("COPY of the table pg_shdepend", "Use COPY (SELECT * FROM pg_shdepend).");
}

void refusals_check_statement(Node *statement) {
    switch (nodeTag(statement)) {
    case T_CreateTableSpaceStmt: refuse("tablespaces", "Leave them out. Run pg_dump with --no-tablespaces.");
    case T_CreateSubscriptionStmt: refuse("subscriptions", "`ouro import` copies a database, and follows it.");
    case T_CreateExtensionStmt: libraries_check_available(((CreateExtensionStmt *)statement)->extname); return;
    case T_CopyStmt: check_copy((CopyStmt *)statement); return;
    default: return;
    }
}

/* An error here ends the transaction, as clients expect of a PREPARE TRANSACTION that fails. */
static void on_transaction(XactEvent event, void *argument) {
    if (event == XACT_EVENT_PRE_PREPARE) refuse("PREPARE TRANSACTION", "Use COMMIT, which is atomic over all nodes.");
}

static Datum refuse_function(PG_FUNCTION_ARGS) {
    switch (fcinfo->flinfo->fn_oid) {
    case F_PG_BACKUP_START: refuse("backups of the data folder", COPIES_HINT);
    case F_PG_REPLICATION_ORIGIN_CREATE: refuse("replication origins", COPIES_HINT);
    default: refuse("physical replication slots", COPIES_HINT);
    }
}

/* The check of a setting raises no error itself. */
static bool refuse_value(const char *what, const char *hint) {
    GUC_check_errcode(ERRCODE_FEATURE_NOT_SUPPORTED);
    GUC_check_errmsg(REFUSAL, what);
    GUC_check_errhint("%s", hint);
    return false;
}

static bool check_counts(bool *is_on, void **extra, GucSource source) {
    return *is_on || refuse_value("track_counts = off", "Leave it on: the counts show which catalogs have changed.");
}

static bool check_system_tables(bool *is_on, void **extra, GucSource source) {
    return !*is_on || refuse_value("allow_system_table_mods", "Leave the structure of the catalogs as it is.");
}

static void *setting(const char *name) { return find_option(name, false, false, FATAL); }

/* SET, set_config, a login's options and the settings of roles, databases and functions all pass these checks.
 */
static void guard_settings(void) {
    ((struct config_bool *)setting("track_counts"))->check_hook = check_counts;
    ((struct config_bool *)setting("allow_system_table_mods"))->check_hook = check_system_tables;
}

void refusals_init(void) {
    guard_settings();
    builtin_replace(F_PG_BACKUP_START, refuse_function);
    builtin_replace(F_PG_REPLICATION_ORIGIN_CREATE, refuse_function);
    builtin_replace(F_PG_CREATE_PHYSICAL_REPLICATION_SLOT, refuse_function);
    RegisterXactCallback(on_transaction, NULL);
}
