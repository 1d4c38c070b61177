/* Fills a rescue. PostgreSQL would copy today's catalog files, and only while the template has no session.
 *
 * So a worker connects to the empty database, adopts the stored catalog, and commits it as its own DDL, together with
 * the rows. Other servers adopt that like any other. A file brings the worker its tables, and takes its error back.
 */

#include "rescue.h"

#include <unistd.h>

#include "../base/errors.h"
#include "../base/files.h"
#include "../base/oldest_moments.h"
#include "../base/servers.h"
#include "../base/workers.h"
#include "../format/catalog_keys.h"
#include "../large_objects/migration.h"
#include "../large_objects/object_rights.h"
#include "../transaction/as_of.h"
#include "../transaction/transaction.h"
#include "adoption.h"
#include "collations.h"
#include "templates.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_database.h"
#include "catalog/pg_event_trigger.h"
#include "catalog/pg_foreign_data_wrapper.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_publication.h"
#include "catalog/pg_shdepend.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "commands/event_trigger.h"
#include "commands/publicationcmds.h"
#include "executor/spi.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/regproc.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

static char *copied_tables;

void rescue_init(void) {
    DefineCustomStringVariable("ourodb.copy_tables",
                               "With ourodb.as_of, CREATE DATABASE copies the rows of only these tables.", NULL,
                               &copied_tables, "", PGC_USERSET, 0, NULL, NULL, NULL);
}

/* A database of the image has a stored row only once it has changed. */
static HeapTuple database_at(const char *name, Moment moment) {
    foreach_ptr(HeapTupleData, row, catalog_stored_rows(catalog_key(InvalidOid, KEY_ROW, DatabaseRelationId), moment)) {
        if (namestrcmp(&((Form_pg_database)GETSTRUCT(row))->datname, name) == 0) return row;
    }
    Oid oid = get_database_oid(name, true);
    HeapTuple row = oid < FirstNormalObjectId ? SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(oid)) : NULL;
    if (row) return row;
    ereport(ERROR, errcode(ERRCODE_UNDEFINED_DATABASE), errmsg("database \"%s\" did not exist at ourodb.as_of", name));
}

static void add_option(CreatedbStmt *statement, const char *name, const char *value) {
    statement->options =
        lappend(statement->options, makeDefElem(pstrdup(name), (Node *)makeString(pstrdup(value)), -1));
}

static void inherit_option(CreatedbStmt *statement, const char *name, HeapTuple source, AttrNumber column) {
    bool is_null;
    Datum value = SysCacheGetAttr(DATABASEOID, source, column, &is_null);
    if (!is_null) add_option(statement, name, TextDatumGetCString(value));
}

Rescue rescue_prepare(CreatedbStmt *statement) {
    if (!superuser())
        ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("only a superuser copies a database's past"));
    const char *owner = database_option(statement, "owner");
    if (list_length(statement->options) > (owner ? 2 : 1))
        refuse("other options than TEMPLATE and OWNER under ourodb.as_of", "The copy has its template's locale.");
    if (get_database_oid("template0", true) != Template0DbOid || !template_is_untouched(Template0DbOid))
        refuse("copying a database's past once template0 has changed", "Use ouro restore --at.");
    Moment moment = as_of_named();
    HeapTuple row = database_at(database_option(statement, "template"), moment);
    Form_pg_database source = (Form_pg_database)GETSTRUCT(row);
    statement->options = NIL;
    if (owner) add_option(statement, "owner", owner);
    add_option(statement, "template", "template0");
    add_option(statement, "allow_connections", "false");
    add_option(statement, "encoding", pg_encoding_to_char(source->encoding));
    add_option(statement, "locale_provider", collprovider_name(source->datlocprovider));
    inherit_option(statement, "lc_collate", row, Anum_pg_database_datcollate);
    inherit_option(statement, "lc_ctype", row, Anum_pg_database_datctype);
    inherit_option(statement, "icu_rules", row, Anum_pg_database_daticurules);
    inherit_option(statement, source->datlocprovider == COLLPROVIDER_ICU ? "icu_locale" : "builtin_locale", row,
                   Anum_pg_database_datlocale);
    return (Rescue){.source = source->oid, .caller = GetUserId(), .moment = moment};
}

static char *file_of(const Rescue *rescue, const char *kind) { return psprintf("rescue.%u.%s", rescue->target, kind); }

static Bytes take_file(const Rescue *rescue, const char *kind) {
    Bytes content = file_read(file_of(rescue, kind));
    unlink(file_of(rescue, kind));
    return content;
}

/* Returns the named tables with their partitions, or NIL for all. Commas outside quotes part the names. */
static List *tables_named(char *names) {
    List *tables = NIL;
    while (*names) {
        char *name = names;
        for (bool is_quoted = false; *names && (is_quoted || *names != ','); names++) is_quoted ^= *names == '"';
        if (*names) *names++ = '\0';
        Oid table = RangeVarGetRelid(makeRangeVarFromNameList(stringToQualifiedNameList(name, NULL)), NoLock, false);
        tables = list_concat(tables, find_all_inheritors(table, NoLock, NULL));
    }
    return tables;
}

static void copy_database(const Rescue *rescue) {
    List *pairs = catalog_stored_pairs(catalog_space(rescue->source), rescue->moment);
    foreach_ptr(Pair, pair, pairs) {
        pair->key = bytes_join(catalog_space(MyDatabaseId), bytes_from(pair->key, SPACE_BYTES));
        transaction_put(pair->key, pair->value);
    }
    adopt_pairs(MyDatabaseId, pairs);
    CommandCounterIncrement();
    adopt_login_triggers(pairs);
    transaction_changes_catalog();
    Bytes names = take_file(rescue, "tables");
    List *tables = tables_named(pg_any_to_server(names.data, names.length, PG_UTF8));
    foreach_ptr(Pair, pair, pairs) {
        template_copy_objects(rescue->source, MyDatabaseId, *pair, rescue->moment);
        Form_pg_class relation = template_relation_in(*pair);
        if (!relation) continue;
        Oid table = relation->relkind == RELKIND_INDEX ? IndexGetRelation(relation->oid, false) : relation->oid;
        if (!tables || list_member_oid(tables, table))
            template_copy_space(rescue->source, MyDatabaseId, relation->relfilenode, rescue->moment);
    }
}

/* Functions, views and indexed expressions run with their owner's rights, so a new owner must have no more. */
static Oid successor_of(Oid dropped, const Rescue *rescue) {
    HeapTuple row = catalog_stored_row(InvalidOid, AuthIdRelationId, dropped, rescue->moment);
    if (row && ((Form_pg_authid)GETSTRUCT(row))->rolsuper) return rescue->caller;
    char *name = psprintf("dropped_%u_in_%u", dropped, MyDatabaseId);
    SPI_connect();
    SPI_execute(psprintf("CREATE ROLE %s", name), false, 0);
    SPI_finish();
    return get_role_oid(name, false);
}

/* Gives the caller an object that PostgreSQL may give only to a superuser. None runs with its owner's rights. */
static bool give_to_caller(Form_pg_shdepend owned, const Rescue *rescue) {
    if (owned->classid == EventTriggerRelationId) AlterEventTriggerOwner_oid(owned->objid, rescue->caller);
    else if (owned->classid == PublicationRelationId) AlterPublicationOwner_oid(owned->objid, rescue->caller);
    else if (owned->classid == ForeignDataWrapperRelationId)
        AlterForeignDataWrapperOwner_oid(owned->objid, rescue->caller);
    else return false;
    return true;
}

static void replace_owners(List *orphans, List *owners, const Rescue *rescue) {
    foreach_ptr(FormData_pg_shdepend, orphan, orphans) {
        if (!give_to_caller(orphan, rescue)) owners = list_append_unique_oid(owners, orphan->refobjid);
    }
    CommandCounterIncrement();
    foreach_oid(owner, owners) {
        Oid successor = successor_of(owner, rescue);
        shdepReassignOwned(list_make1_oid(owner), successor);
        object_rights_reassign(owner, successor);
    }
}

/* When PostgreSQL takes one role out of a policy, it requires the others to exist. So their rows return meanwhile. */
static void drop_rights(List *dropped, const Rescue *rescue) {
    Relation roles = table_open(AuthIdRelationId, RowExclusiveLock);
    List *rows = NIL;
    foreach_oid(role, dropped) {
        HeapTuple row = catalog_stored_row(InvalidOid, AuthIdRelationId, role, rescue->moment);
        if (!row) continue;
        namestrcpy(&((Form_pg_authid)GETSTRUCT(row))->rolname, psprintf("pg_dropped_%u", role));
        CatalogTupleInsert(roles, row);
        rows = lappend(rows, row);
    }
    CommandCounterIncrement();
    shdepDropOwned(dropped, DROP_RESTRICT);
    foreach_oid(role, dropped) object_rights_drop(role);
    foreach_ptr(HeapTupleData, row, rows) CatalogTupleDelete(roles, &row->t_self);
    table_close(roles, NoLock);
    CommandCounterIncrement();
}

/* Keeps a role from being dropped. False: it has been. */
static bool lock_role(Oid role) {
    LockSharedObject(AuthIdRelationId, role, 0, AccessShareLock);
    return SearchSysCacheExists1(AUTHOID, role);
}

/* The objects of the roles that were dropped since get new owners, and the rights of these roles go. */
static void copy_dependencies(const Rescue *rescue) {
    Relation catalog = table_open(SharedDependRelationId, RowExclusiveLock);
    List *dropped = NIL, *orphans = NIL;
    bool has_stored_objects = objects_are_stored_for(GetActiveSnapshot());
    foreach_ptr(
        HeapTupleData, row,
        catalog_stored_rows(catalog_key_of(InvalidOid, SharedDependRelationId, rescue->source), rescue->moment)) {
        Form_pg_shdepend dependency = (Form_pg_shdepend)GETSTRUCT(row);
        /* The migration of large objects may have left such rows for later. */
        if (dependency->classid == LargeObjectRelationId && has_stored_objects) continue;
        dependency->dbid = MyDatabaseId;
        CatalogTupleInsert(catalog, row);
        if (dependency->refclassid != AuthIdRelationId || lock_role(dependency->refobjid)) continue;
        dropped = list_append_unique_oid(dropped, dependency->refobjid);
        if (dependency->deptype == SHARED_DEPENDENCY_OWNER) orphans = lappend(orphans, dependency);
    }
    table_close(catalog, NoLock);
    List *owners = NIL;
    foreach_oid(role, object_rights_roles()) {
        if (lock_role(role)) continue;
        dropped = list_append_unique_oid(dropped, role);
        if (object_rights_is_owner(role)) owners = lappend_oid(owners, role);
    }
    CommandCounterIncrement();
    replace_owners(orphans, owners, rescue);
    drop_rights(dropped, rescue);
}

static void commit_step(void (*step)(const Rescue *), const Rescue *rescue) {
    StartTransactionCommand();
    PushActiveSnapshot(GetTransactionSnapshot());
    moment_durable();
    gateway_past_moment = rescue->moment;
    step(rescue);
    PopActiveSnapshot();
    CommitTransactionCommand();
}

/* Reports the worker's result: the code of an error, or 0, and its message. */
static void report(const Rescue *rescue, int code, const char *message) {
    Bytes outcome = bytes_join((Bytes){(char *)&code, sizeof code}, (Bytes){message, strlen(message)});
    file_write(file_of(rescue, "outcome"), outcome);
}

void ourodb_rescue(Datum argument) {
    static Rescue rescue;
    memcpy(&rescue, MyBgworkerEntry->bgw_extra, sizeof rescue);
    pqsignal(SIGTERM, die);
    BackgroundWorkerUnblockSignals();
    worker_connect(rescue.target);
    PG_TRY();
    {
        is_follower = true;
        commit_step(copy_database, &rescue);
        is_follower = false;
        commit_step(copy_dependencies, &rescue);
        report(&rescue, 0, "");
    }
    PG_CATCH();
    {
        MemoryContextSwitchTo(TopMemoryContext);
        report(&rescue, geterrcode(), CopyErrorData()->message);
        PG_RE_THROW();
    }
    PG_END_TRY();
}

static void end_worker(int code, Datum handle) { TerminateBackgroundWorker((BackgroundWorkerHandle *)handle); }

static void run_worker(const Rescue *rescue) {
    BackgroundWorker worker = worker_named("OuroDB rescue", "ourodb_rescue");
    worker.bgw_notify_pid = MyProcPid;
    memcpy(worker.bgw_extra, rescue, sizeof *rescue);
    BackgroundWorkerHandle *handle;
    if (!RegisterDynamicBackgroundWorker(&worker, &handle)) {
        report(rescue, ERRCODE_CONFIGURATION_LIMIT_EXCEEDED, "all of max_worker_processes are in use");
        return;
    }
    PG_ENSURE_ERROR_CLEANUP(end_worker, PointerGetDatum(handle));
    WaitForBackgroundWorkerShutdown(handle);
    PG_END_ENSURE_ERROR_CLEANUP(end_worker, PointerGetDatum(handle));
}

/* Opens the copy, at first only to its owner, since it has rows and rights that were removed since. */
static void open_database(const char *name) {
    PushActiveSnapshot(GetTransactionSnapshot());
    SPI_connect();
    SPI_execute(psprintf("REVOKE CONNECT ON DATABASE %s FROM PUBLIC", quote_identifier(name)), false, 0);
    SPI_execute(psprintf("ALTER DATABASE %s ALLOW_CONNECTIONS true", quote_identifier(name)), false, 0);
    SPI_finish();
    PopActiveSnapshot();
}

static void name_remains(void *name) {
    errhint("A closed database remains. RESET ourodb.as_of, and DROP DATABASE %s.", quote_identifier(name));
}

ErrorData *rescue_fill(Rescue rescue, const char *name) {
    oldest_moment_pin(rescue.moment);
    rescue.target = get_database_oid(name, false);
    char *tables = pg_server_to_any(copied_tables, strlen(copied_tables), PG_UTF8);
    file_write(file_of(&rescue, "tables"), (Bytes){tables, strlen(tables)});
    ErrorContextCallback context = {error_context_stack, name_remains, (char *)name};
    error_context_stack = &context;
    run_worker(&rescue);
    error_context_stack = context.previous;
    Bytes outcome = take_file(&rescue, "outcome");
    int code = outcome.data ? *(const int *)outcome.data : ERRCODE_ADMIN_SHUTDOWN;
    if (code == 0) {
        open_database(name);
        return NULL;
    }
    dropdb(name, true, false);
    ErrorData *error = MemoryContextAllocZero(PortalContext, sizeof *error);
    *error = (ErrorData){.elevel = ERROR, .sqlerrcode = code};
    error->message =
        MemoryContextStrdup(PortalContext, outcome.data ? outcome.data + sizeof code : "the copy was ended");
    return error;
}
