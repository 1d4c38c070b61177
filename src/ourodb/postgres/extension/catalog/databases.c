/* Creates and drops databases in the store.
 *
 * A new database gets a copy of its template's keys, and a dropped one loses all keys under its OID.
 */

#include "databases.h"

#include "../base/errors.h"
#include "../feed/slots.h"
#include "../format/catalog_keys.h"
#include "../transaction/catalog_log.h"
#include "../transaction/lock_broadcasts.h"
#include "../transaction/oids.h"
#include "../transaction/statement.h"
#include "../transaction/transaction.h"
#include "collations.h"
#include "templates.h"

#include "access/htup_details.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

static object_access_hook_type next_access_hook;

/* The template of the CREATE DATABASE that runs. */
static NameData template_name;

void database_will_be_created(CreatedbStmt *statement) {
    if (database_option(statement, "oid")) refuse("choosing a database's OID", "Leave out the option OID.");
    collations_prepare_database(statement);
    const char *template = database_option(statement, "template");
    namestrcpy(&template_name, template ? template : "template1");
}

/* The database's lock keeps new sessions away. PostgreSQL itself sees to those of this server. */
static void require_no_sessions(Oid database, LockRequestKind kind) {
    Oid role = superuser() ? InvalidOid : GetUserId();
    lock_broadcasts_take((LockRequest){.tag.locktag_field1 = database, .kind = kind, .role = role});
}

/* PostgreSQL has yet to refuse a template, and the current database. */
static void prepare_drop(Oid database) {
    HeapTuple row = SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(database));
    if (database == MyDatabaseId || !row || ((Form_pg_database)GETSTRUCT(row))->datistemplate) return;
    bool is_forced = statement_is(T_DropdbStmt) && ((DropdbStmt *)current_statement->utility)->options != NIL;
    require_no_sessions(database, is_forced ? REQUEST_END_SESSIONS : REQUEST_NO_SESSIONS);
}

static void copy_template(Oid database) {
    Oid template = get_database_oid(NameStr(template_name), false);
    require_no_sessions(template, REQUEST_NO_SESSIONS);
    catalog_log_note(NOTE_TEMPLATE, (Bytes){(char *)&database, sizeof(Oid)}, (Bytes){(char *)&template, sizeof(Oid)});
    template_copy(template, database);
}

static void on_object_access(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument) {
    if (next_access_hook) next_access_hook(access, catalog, object, part, argument);
    if (catalog != DatabaseRelationId) return;
    if (access == OAT_POST_CREATE) {
        oids_check_database(object);
        copy_template(object);
    } else if (access == OAT_POST_ALTER && statement_is(T_RenameStmt)) {
        require_no_sessions(object, REQUEST_NO_SESSIONS);
    } else if (access == OAT_DROP) {
        prepare_drop(object);
        slots_drop_in(object);
        transaction_drop_space((Bytes){catalog_space(object).data, sizeof(Oid)});
    }
}

void databases_init(void) {
    next_access_hook = object_access_hook;
    object_access_hook = on_object_access;
}
