/* Writes and reads the definitions of tables. */

#include "definitions.h"

#include "styles.h"

#include "access/htup_details.h"
#include "catalog/partition.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "libpq/pqformat.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/ruleutils.h"
#include "utils/syscache.h"

static void add_text(StringInfo to, const char *text) { pq_sendbytes(to, text, strlen(text) + 1); }

static Form_pg_type type_row(Oid type) {
    HeapTuple row = SearchSysCacheCopy1(TYPEOID, ObjectIdGetDatum(type));
    if (!row) elog(ERROR, "cache lookup failed for type %u", type);
    return (Form_pg_type)GETSTRUCT(row);
}

static void write_type(StringInfo to, Form_pg_type type, int32 modifier) {
    bool is_built_in = type->typnamespace == PG_CATALOG_NAMESPACE;
    int flags = is_built_in ? 0 : FORMAT_TYPE_FORCE_QUALIFY;
    const char *name = format_type_extended(type->oid, -1, flags);
    const char *modified = format_type_extended(type->oid, modifier, flags | FORMAT_TYPE_TYPEMOD_GIVEN);
    pq_sendint32(to, type->oid);
    add_text(to, is_built_in ? "" : get_namespace_name(type->typnamespace));
    add_text(to, name);
    add_text(to, strcmp(modified, name) == 0 ? "" : modified);
    add_text(to, NameStr(type->typname));
}

static void write_column(StringInfo to, Relation table, Form_pg_attribute column, int flags) {
    Form_pg_type type = type_row(column->atttypid);
    bool has_default = column->atthasdef && !column->attgenerated;
    Node *expression = has_default ? TupleDescGetDefault(RelationGetDescr(table), column->attnum) : NULL;
    if (column->attnotnull) flags |= COLUMN_NOT_NULL;
    if (type->typtype == TYPTYPE_DOMAIN) flags |= COLUMN_OF_DOMAIN;
    pq_sendint16(to, column->attnum - 1);
    pq_sendbyte(to, flags);
    add_text(to, NameStr(column->attname));
    add_text(to, expression ? deparse_expression(expression, NIL, false, false) : "");
    write_type(to, type, column->atttypmod);
    if (flags & COLUMN_OF_DOMAIN) write_type(to, type_row(type->typbasetype), type->typtypmod);
}

static void write_table(StringInfo to, Relation table) {
    bool is_full = table->rd_rel->relreplident == REPLICA_IDENTITY_FULL;
    Bitmapset *identity = RelationGetIndexAttrBitmap(table, INDEX_ATTR_BITMAP_IDENTITY_KEY);
    Bitmapset *primary_key = RelationGetIndexAttrBitmap(table, INDEX_ATTR_BITMAP_PRIMARY_KEY);
    add_text(to, get_namespace_name(RelationGetNamespace(table)));
    add_text(to, RelationGetRelationName(table));
    List *ancestors = table->rd_rel->relispartition ? get_partition_ancestors(RelationGetRelid(table)) : NIL;
    pq_sendbyte(to, (is_full ? TABLE_HAS_FULL_IDENTITY : 0) | (ancestors ? TABLE_HAS_ROOT : 0));
    if (ancestors) {
        add_text(to, get_namespace_name(get_rel_namespace(llast_oid(ancestors))));
        add_text(to, get_rel_name(llast_oid(ancestors)));
    }
    for (int i = 0; i < RelationGetNumberOfAttributes(table); i++) {
        Form_pg_attribute column = TupleDescAttr(RelationGetDescr(table), i);
        int member = column->attnum - FirstLowInvalidHeapAttributeNumber;
        int flags = (is_full || bms_is_member(member, identity) ? COLUMN_IN_IDENTITY : 0) |
                    (bms_is_member(member, primary_key) ? COLUMN_IN_PRIMARY_KEY : 0);
        if (!column->attisdropped) write_column(to, table, column, flags);
    }
}

/* Names and constants print by the session's settings. With its own, each writer would define the table differently. */
StringInfo definition_write(Relation table) {
    static const char *const SETTINGS[][2] = {{"search_path", "pg_catalog, public, pg_temp"},
                                              {"quote_all_identifiers", "off"},
                                              {"standard_conforming_strings", "on"}};
    StringInfo to = makeStringInfo();
    int level = NewGUCNestLevel();
    for (size_t i = 0; i < lengthof(SETTINGS); i++)
        set_config_option(SETTINGS[i][0], SETTINGS[i][1], PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
    Style style = style_set(style_of_feed());
    PG_TRY();
    {
        write_table(to, table);
    }
    PG_FINALLY();
    {
        style_set(style);
    }
    PG_END_TRY();
    AtEOXact_GUC(true, level);
    return to;
}

/* A qualified name begins with its schema, in which quotes may hide further dots. */
static const char *without_schema(const char *name) {
    for (bool is_quoted = false; *name && (is_quoted || *name != '.'); name++) is_quoted ^= *name == '"';
    return *name ? name + 1 : name;
}

static DefinedType read_type(StringInfo from, List *search_path) {
    DefinedType type = {.oid = pq_getmsgint(from, 4)};
    const char *schema = pq_getmsgrawstring(from);
    type.name = pq_getmsgrawstring(from);
    type.modified_name = pq_getmsgrawstring(from);
    type.catalog_name = pq_getmsgrawstring(from);
    if (!*type.modified_name) type.modified_name = type.name;
    foreach_ptr(char, visible, search_path) {
        if (strcmp(visible, schema) != 0) continue;
        type.name = without_schema(type.name);
        type.modified_name = without_schema(type.modified_name);
        break;
    }
    return type;
}

static DefinedColumn *read_column(StringInfo from, List *search_path) {
    DefinedColumn *column = palloc_object(DefinedColumn);
    column->position = pq_getmsgint(from, 2);
    column->flags = pq_getmsgbyte(from);
    column->name = pq_getmsgrawstring(from);
    const char *default_text = pq_getmsgrawstring(from);
    column->default_text = *default_text ? default_text : NULL;
    column->type = read_type(from, search_path);
    column->base_type = column->flags & COLUMN_OF_DOMAIN ? read_type(from, search_path) : column->type;
    return column;
}

Definition definition_read(Bytes stored, List *search_path) {
    StringInfoData from;
    initReadOnlyStringInfo(&from, (char *)stored.data, stored.length);
    Definition table = {.schema = pq_getmsgrawstring(&from)};
    table.name = pq_getmsgrawstring(&from);
    int flags = pq_getmsgbyte(&from);
    table.has_identity = flags & TABLE_HAS_FULL_IDENTITY;
    if (flags & TABLE_HAS_ROOT) {
        table.root.schema = pq_getmsgrawstring(&from);
        table.root.name = pq_getmsgrawstring(&from);
    }
    while (from.cursor < from.len) {
        DefinedColumn *column = read_column(&from, search_path);
        table.has_identity |= (column->flags & COLUMN_IN_IDENTITY) != 0;
        table.has_primary_key |= (column->flags & COLUMN_IN_PRIMARY_KEY) != 0;
        table.columns = lappend(table.columns, column);
    }
    return table;
}
