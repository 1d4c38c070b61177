/* Stores the locales that a new database, column or index depends on.
 *
 * The image's templates have the built-in provider, and those of most other servers have libc. Dumps before PostgreSQL
 * 15, and most applications, name a locale and take libc for granted.
 */

#include "collations.h"

#include "../format/layouts.h"
#include "locales.h"
#include "templates.h"

#include "access/htup_details.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_database.h"
#include "catalog/pg_type.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "mb/pg_wchar.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

const char *database_option(CreatedbStmt *statement, const char *name) {
    foreach_node(DefElem, option, statement->options) {
        if (strcmp(option->defname, name) == 0 && option->arg) return defGetString(option);
    }
    return NULL;
}

static bool is_named(const char *value, const char *name) { return value && pg_strcasecmp(value, name) == 0; }

static bool has_files(const char *locale) {
    return locale && *locale && !is_named(locale, "C") && !is_named(locale, "POSIX");
}

static bool has_language(const char *locale) {
    return has_files(locale) && pg_strncasecmp(locale, "C.UTF", strlen("C.UTF")) != 0;
}

static const char *locale_of(CreatedbStmt *statement, const char *category) {
    const char *own = database_option(statement, category);
    return own ? own : database_option(statement, "locale");
}

/* Whether the built-in provider would refuse the statement, or ignore its locale. */
static bool means_libc(CreatedbStmt *statement) {
    if (database_option(statement, "builtin_locale")) return false;
    if (has_language(locale_of(statement, "lc_collate")) || has_language(locale_of(statement, "lc_ctype"))) return true;
    const char *locale = database_option(statement, "locale");
    if (locale) {
        return strcmp(locale, "C") != 0 && strcmp(locale, "C.UTF-8") != 0 && strcmp(locale, "C.UTF8") != 0 &&
               strcmp(locale, "PG_UNICODE_FAST") != 0;
    }
    const char *encoding = database_option(statement, "encoding");
    return encoding && pg_char_to_encoding(encoding) != PG_UTF8 && atoi(encoding) != PG_UTF8;
}

static void set_option(CreatedbStmt *statement, const char *name, const char *value) {
    foreach_node(DefElem, option, statement->options) {
        if (strcmp(option->defname, name) == 0) statement->options = foreach_delete_current(statement->options, option);
    }
    DefElem *option = makeDefElem(pstrdup(name), (Node *)makeString(pstrdup(value)), -1);
    statement->options = lappend(statement->options, option);
}

static void require_locale(const char *category, const char *locale) {
    if (!has_files(locale)) return;
    if (locale_hold(locale)) return;
    ereport(ERROR, errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("invalid %s locale name: \"%s\"", category, locale),
            errdetail("Neither the cluster nor the server's machine has this locale."),
            errhint("`ouro install-postgres` fetches glibc's locales, such as en_US.UTF-8. "
                    "For a name of another provider, use ICU_LOCALE or BUILTIN_LOCALE."));
}

void collations_prepare_database(CreatedbStmt *statement) {
    const char *named = database_option(statement, "template");
    Oid template = get_database_oid(named ? named : "template1", true);
    HeapTuple row = SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(template));
    if (!row || !have_createdb_privilege()) return;
    char inherited = ((Form_pg_database)GETSTRUCT(row))->datlocprovider;
    const char *provider = database_option(statement, "locale_provider");
    if (!provider && inherited == COLLPROVIDER_BUILTIN && means_libc(statement)) {
        provider = "libc";
        set_option(statement, "locale_provider", provider);
    }
    if (!provider) provider = collprovider_name(inherited);
    const char *collate = locale_of(statement, "lc_collate");
    const char *ctype = locale_of(statement, "lc_ctype");
    if (is_named(provider, "builtin") && !has_language(collate) && !has_language(ctype)) return;
    if (!ctype) ctype = TextDatumGetCString(SysCacheGetAttrNotNull(DATABASEOID, row, Anum_pg_database_datctype));
    require_locale("LC_COLLATE", collate);
    require_locale("LC_CTYPE", ctype);
    /* PostgreSQL gives another locale only to a copy of template0, and no user has chosen the locale of template1. */
    if (template == Template1DbOid && get_database_oid("template0", true) == Template0DbOid &&
        template_is_untouched(Template1DbOid) && template_is_untouched(Template0DbOid))
        set_option(statement, "template", "template0");
}

static void hold_collation(Oid collation) {
    if (collation < FirstGenbkiObjectId) return;
    HeapTuple row = SearchSysCacheCopy1(COLLOID, ObjectIdGetDatum(collation));
    if (!row || ((Form_pg_collation)GETSTRUCT(row))->collprovider != COLLPROVIDER_LIBC) return;
    locale_hold(TextDatumGetCString(SysCacheGetAttrNotNull(COLLOID, row, Anum_pg_collation_collcollate)));
    locale_hold(TextDatumGetCString(SysCacheGetAttrNotNull(COLLOID, row, Anum_pg_collation_collctype)));
}

void collations_note_row(Oid catalog, HeapTuple row) {
    if (catalog == AttributeRelationId) hold_collation(((Form_pg_attribute)GETSTRUCT(row))->attcollation);
    if (catalog == TypeRelationId) hold_collation(((Form_pg_type)GETSTRUCT(row))->typcollation);
}

static bool hold_collations_in(Node *node, void *context) {
    if (!node) return false;
    List *collations =
        IsA(node, RowCompareExpr) ? ((RowCompareExpr *)node)->inputcollids : list_make1_oid(exprInputCollation(node));
    foreach_oid(collation, collations) hold_collation(collation);
    return expression_tree_walker(node, hold_collations_in, context);
}

void collations_prepare_index(const IndexInfo *info) {
    scratch_begin();
    hold_collations_in((Node *)list_make2(info->ii_Expressions, info->ii_Predicate), NULL);
    scratch_end();
}
