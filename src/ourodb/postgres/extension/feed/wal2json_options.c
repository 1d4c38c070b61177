/* Reads the options of wal2json. Source: "Parameters" in its README.
 *
 * In its lists commas part the entries, and a backslash makes the next character an ordinary one.
 */

#include "wal2json_options.h"

#include "../base/errors.h"

#include "commands/defrem.h"
#include "parser/scansup.h"
#include "utils/guc.h"

/* A null name stands for `*`, which matches any. */
typedef struct {
    const char *schema;
    const char *name;
} TablePattern;

pg_noreturn static void refuse_list(DefElem *option, const char *hint) {
    ereport(ERROR, errcode(ERRCODE_INVALID_NAME),
            errmsg("could not parse value \"%s\" for parameter \"%s\"", defGetString(option), option->defname),
            errhint("%s", hint));
}

static const char *skip_spaces(const char *at) {
    while (scanner_isspace(*at)) at++;
    return at;
}

/* Returns the first space or `stop` without a backslash, or else the text's end. */
static const char *end_of_word(const char *at, char stop) {
    for (; *at && *at != stop && !scanner_isspace(*at); at++) at += *at == '\\' && at[1];
    return at;
}

/* The entries keep their backslashes. */
static List *entries_of(DefElem *option) {
    List *entries = NIL;
    const char *at = skip_spaces(option->arg ? defGetString(option) : "");
    for (bool has_more = *at; has_more; at = skip_spaces(at + has_more)) {
        const char *end = end_of_word(at, ','), *next = skip_spaces(end);
        has_more = *next == ',';
        if (end == at || (*next && !has_more))
            refuse_list(option, "Part the entries by commas, and put a backslash before a space or a comma in a name.");
        entries = lappend(entries, pnstrdup(at, end - at));
        at = next;
    }
    return entries;
}

static const char *name_in(const char *at, const char *end) {
    if (end - at == 1 && *at == '*') return NULL;
    StringInfo name = makeStringInfo();
    for (; at < end; at++) {
        if (*at == '\\' && at + 1 < end) at++;
        appendStringInfoChar(name, *at);
    }
    return name->data;
}

static List *patterns_of(DefElem *option) {
    List *patterns = NIL;
    foreach_ptr(char, entry, entries_of(option)) {
        const char *dot = end_of_word(entry, '.');
        if (!*dot) refuse_list(option, "Name each table with its schema, as in public.orders or *.orders.");
        TablePattern *pattern = palloc_object(TablePattern);
        *pattern = (TablePattern){name_in(entry, dot), name_in(dot + 1, dot + strlen(dot))};
        patterns = lappend(patterns, pattern);
    }
    return patterns;
}

static int actions_of(DefElem *option) {
    static const char *const NAMES[] = {
        [ITEM_INSERT] = "insert", [ITEM_UPDATE] = "update", [ITEM_DELETE] = "delete", [ITEM_TRUNCATE] = "truncate"};
    if (!option->arg) return ALL_ACTIONS;
    int actions = 0;
    foreach_ptr(char, entry, entries_of(option)) {
        size_t kind = 0;
        while (kind < lengthof(NAMES) && strcmp(NAMES[kind], entry) != 0) kind++;
        if (kind == lengthof(NAMES))
            plugin_refuse_value(option, "The actions are insert, update, delete and truncate.");
        actions |= 1 << kind;
    }
    return actions;
}

static int format_of(DefElem *option) {
    int format = 2;
    if (option->arg && !parse_int(defGetString(option), &format, 0, NULL)) plugin_refuse_value(option, "It is 1 or 2.");
    if (format != 1 && format != 2) refuse(psprintf("format-version %d of wal2json", format), "It is 1 or 2.");
    return format;
}

static void read_other(JsonOptions *into, DefElem *option) {
    const char *name = option->defname;
    if (strcmp(name, "format-version") == 0) into->format = format_of(option);
    else if (strcmp(name, "actions") == 0) into->actions = actions_of(option);
    else if (strcmp(name, "add-tables") == 0) into->added_tables = patterns_of(option);
    else if (strcmp(name, "filter-tables") == 0) into->filtered_tables = patterns_of(option);
    else if (strcmp(name, "add-msg-prefixes") == 0) into->added_prefixes = entries_of(option);
    else if (strcmp(name, "filter-msg-prefixes") == 0) into->filtered_prefixes = entries_of(option);
    /* All changes of the feed are local ones, and wal2json never filters those. */
    else if (strcmp(name, "filter-origins") == 0) entries_of(option);
    else plugin_refuse_option(option);
}

JsonOptions json_options_read(List *options) {
    JsonOptions read = {.format = 1, .actions = ALL_ACTIONS, .added_tables = list_make1(palloc0_object(TablePattern))};
    read.has_transactions = read.has_empty_transactions = read.has_schemas = read.has_types = read.has_modifiers = true;
    const PluginFlag flags[] = {
        {"include-transaction", &read.has_transactions},
        {"include-empty-transaction", &read.has_empty_transactions},
        {"partition-root", &read.names_roots},
        {"include-xids", &read.has_xids},
        {"include-timestamp", &read.has_timestamp},
        {"include-origin", &read.has_origin},
        {"include-lsn", &read.has_lsn},
        {"include-schemas", &read.has_schemas},
        {"include-types", &read.has_types},
        {"include-typmod", &read.has_modifiers},
        {"include-type-oids", &read.has_type_oids},
        {"include-domain-data-type", &read.has_base_types},
        {"include-column-positions", &read.has_positions},
        {"include-not-null", &read.has_not_null},
        {"include-default", &read.has_defaults},
        {"include-pk", &read.has_primary_key},
        {"numeric-data-types-as-string", &read.quotes_numbers},
        {"pretty-print", &read.is_pretty},
        {"write-in-chunks", &read.is_chunked},
        {NULL},
    };
    foreach_node(DefElem, option, options) {
        if (!plugin_flag_take(flags, option)) read_other(&read, option);
    }
    return read;
}

static bool has_table(List *patterns, TableName table) {
    foreach_ptr(TablePattern, pattern, patterns) {
        bool is_in_schema = !pattern->schema || strcmp(pattern->schema, table.schema) == 0;
        if (is_in_schema && (!pattern->name || strcmp(pattern->name, table.name) == 0)) return true;
    }
    return false;
}

TableName json_options_name(const JsonOptions *options, const Definition *table) {
    return options->names_roots && table->root.name ? table->root : (TableName){table->schema, table->name};
}

bool json_options_want_change(const JsonOptions *options, ItemKind kind, const Definition *table) {
    TableName name = json_options_name(options, table);
    return options->actions & 1 << kind && has_table(options->added_tables, name) &&
           !has_table(options->filtered_tables, name);
}

static bool has_prefix(List *prefixes, const char *prefix) {
    foreach_ptr(char, listed, prefixes) {
        if (strcmp(listed, prefix) == 0) return true;
    }
    return false;
}

bool json_options_want_message(const JsonOptions *options, const char *prefix) {
    return !has_prefix(options->filtered_prefixes, prefix) &&
           (!options->added_prefixes || has_prefix(options->added_prefixes, prefix));
}
