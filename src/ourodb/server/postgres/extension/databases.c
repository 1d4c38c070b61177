/* A new database gets a copy of its template's stored catalog, and a dropped one loses all keys under its OID. */

#include "databases.h"

#include "catalog_keys.h"
#include "oids.h"
#include "refusals.h"
#include "transaction.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "libpq/auth.h"
#include "replication/walsender.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

static object_access_hook_type next_access_hook;
static ClientAuthentication_hook_type next_login_hook;

/* Of the CREATE DATABASE that runs. */
static NameData template_name;

void database_will_be_created(CreatedbStmt *statement) {
    namestrcpy(&template_name, "template1");
    foreach_node(DefElem, option, statement->options) {
        if (strcmp(option->defname, "oid") == 0) refuse("choosing a database's OID", "Leave out the option OID.");
        if (strcmp(option->defname, "template") == 0 && option->arg) namestrcpy(&template_name, defGetString(option));
    }
}

/* Whether every machine has the locale, and computes the same keys with it. */
static bool is_portable(HeapTuple database, AttrNumber column) {
    char provider = ((Form_pg_database)GETSTRUCT(database))->datlocprovider;
    char *locale = TextDatumGetCString(SysCacheGetAttrNotNull(DATABASEOID, database, column));
    if (strcmp(locale, "C") == 0 || strcmp(locale, "POSIX") == 0) return provider != COLLPROVIDER_ICU;
    return provider == COLLPROVIDER_BUILTIN && pg_strncasecmp(locale, "C.UTF", strlen("C.UTF")) == 0;
}

static void check_locale(Oid database) {
    CommandCounterIncrement();
    HeapTuple row = SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(database));
    if (!row) elog(ERROR, "cache lookup failed for database %u", database);
    if (is_portable(row, Anum_pg_database_datcollate) && is_portable(row, Anum_pg_database_datctype)) return;
    refuse("databases with a locale of libc or ICU",
           "Create the database without a locale, and restore a dump into it without --create.");
}

static bool describes_table(const Pair *pair) {
    HeapTuple row = catalog_of_key(pair->key) == RelationRelationId ? catalog_row_decode(pair->value) : NULL;
    if (!row) return false;
    Form_pg_class relation = (Form_pg_class)GETSTRUCT(row);
    return relation->oid >= FirstNormalObjectId && RELKIND_HAS_TABLE_AM(relation->relkind);
}

/* PostgreSQL has locked the template, and seen that no other session uses it. */
static void copy_template(Oid database) {
    List *pairs = catalog_read(get_database_oid(NameStr(template_name), false));
    foreach_ptr(Pair, pair, pairs) {
        if (describes_table(pair)) refuse("templates with tables", "Use TEMPLATE template0, and copy with pg_dump.");
        transaction_put(bytes_join(catalog_space(database), bytes_from(pair->key, SPACE_BYTES)), pair->value);
    }
}

static void on_object_access(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument) {
    if (next_access_hook) next_access_hook(access, catalog, object, part, argument);
    if (catalog != DatabaseRelationId) return;
    if (access == OAT_POST_CREATE) {
        oids_check_database(object);
        check_locale(object);
        copy_template(object);
    } else if (access == OAT_DROP) {
        transaction_drop_space((Bytes){catalog_space(object).data, sizeof(Oid)});
    }
}

/* A deposed server gets no moment. So it admits no login by old rights, and libpq goes on to the next host. */
static void on_login(Port *port, int status) {
    if (next_login_hook) next_login_hook(port, status);
    if (status != STATUS_OK) return;
    if (am_walsender) refuse("replication connections", "Use ouro backup or pg_dump.");
    gateway_moment();
}

void databases_init(void) {
    next_access_hook = object_access_hook;
    object_access_hook = on_object_access;
    next_login_hook = ClientAuthentication_hook;
    ClientAuthentication_hook = on_login;
}
