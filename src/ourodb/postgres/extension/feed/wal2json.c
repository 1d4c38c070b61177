/* Prints wal2json's two formats. Format 1 has an object for each transaction, in which a row is an array of names, one
 * of types, and one of values. Format 2 has an object for each change, in which a row is an array of columns.
 *
 * Some clients read the text without a parser of JSON, so members and white space stand where wal2json has them.
 */

#include "wal2json.h"

#include "wal2json_options.h"

#include "catalog/pg_type_d.h"
#include "utils/json.h"

/* How far format 1 indents the members of a transaction, of a change, and of a change's keys. */
enum { IN_TRANSACTION = 1, IN_CHANGE = 3, IN_KEYS = 4 };

typedef struct {
    Decoder decoder;
    JsonOptions options;
    StringInfo unsent; /* Format 1: the transaction's text so far. */
    bool has_changes;
} Wal2json;

/* An object whose members are being added. */
typedef struct {
    const JsonOptions *options;
    StringInfo text;
    int depth;
    bool has_members;
} Object;

typedef enum { ROW_NEW, ROW_IDENTITY, ROW_PRIMARY_KEY } RowPart;

static bool is_pretty(const JsonOptions *options) { return options->is_pretty && options->format == 1; }

static void add_indent(const JsonOptions *options, StringInfo text, int depth, bool breaks_line) {
    if (!is_pretty(options)) return;
    if (breaks_line) appendStringInfoChar(text, '\n');
    while (depth-- > 0) appendStringInfoChar(text, '\t');
}

static Object open_object(const JsonOptions *options, StringInfo text, int depth) {
    appendStringInfoChar(text, '{');
    return (Object){options, text, .depth = depth};
}

static void close_object(Object *object) {
    add_indent(object->options, object->text, object->depth - 1, true);
    appendStringInfoChar(object->text, '}');
}

/* Begins a member, and returns the text to which the caller adds its value. */
static StringInfo member(Object *object, const char *name) {
    if (object->has_members) appendStringInfoChar(object->text, ',');
    object->has_members = true;
    add_indent(object->options, object->text, object->depth, true);
    appendStringInfo(object->text, "\"%s\":%s", name, is_pretty(object->options) ? " " : "");
    return object->text;
}

static void add_boolean(StringInfo text, bool value) { appendStringInfoString(text, value ? "true" : "false"); }

static void add_string_or_null(StringInfo text, const char *value) {
    if (value) escape_json(text, value);
    else appendStringInfoString(text, "null");
}

/* A name that is one quoted identifier, such as "char", keeps its quotes as those of the string. */
static void add_type_name(StringInfo text, const char *name) {
    const char *last = name + strlen(name) - 1;
    if (*name == '"' && strchr(name + 1, '"') == last) escape_json_with_len(text, name + 1, last - name - 1);
    else escape_json(text, name);
}

/* JSON has no NaN or Infinity, so they become null. A bytea is in hex, without its `\x`. */
static void add_value(const Object *object, const DefinedColumn *column, Oid type, FeedValue value) {
    StringInfo to = object->text;
    Bytes text = !value.text.data   ? NO_BYTES
                 : type == BYTEAOID ? bytes_from(value.text, 2)
                                    : decoded_text(column, value);
    bool is_number = type_is_number(type) && !object->options->quotes_numbers;
    if (!text.data || (is_number && !isdigit((uint8)text.data[text.length - 1]))) appendStringInfoString(to, "null");
    else if (is_number) appendBinaryStringInfo(to, text.data, text.length);
    else if (type == BOOLOID) add_boolean(to, *text.data == 't');
    else escape_json_with_len(to, text.data, text.length);
}

static void add_table(Object *object, const Definition *table) {
    TableName name = json_options_name(object->options, table);
    if (object->options->has_schemas) escape_json(member(object, "schema"), name.schema);
    escape_json(member(object, "table"), name.name);
}

static void add_message(Object *object, const FeedMessage *message) {
    add_boolean(member(object, "transactional"), message->is_transactional);
    escape_json(member(object, "prefix"), message->prefix);
    escape_json(member(object, "content"), pnstrdup(message->content.data, message->content.length));
}

/* If an update has kept the identity, the change has no old row, and the new one has the same values. */
static const FeedValue *row_of(const RowChange *change, RowPart part) {
    return part == ROW_NEW || !change->old_row ? change->new_row : change->old_row;
}

static List *columns_of(const JsonOptions *options, const RowChange *change, RowPart part) {
    List *columns = NIL;
    foreach_ptr(DefinedColumn, column, change->table->columns) {
        FeedValue value = row_of(change, part)[column->position];
        bool is_shown = part == ROW_NEW ? !value.is_unchanged
                        : part == ROW_PRIMARY_KEY
                            ? column->flags & COLUMN_IN_PRIMARY_KEY
                            : column->flags & COLUMN_IN_IDENTITY && (value.text.data || options->format == 2);
        if (is_shown) columns = lappend(columns, column);
    }
    return columns;
}

/* As in wal2json, an update or a delete is left out if nothing tells which row it has changed. */
static bool is_sent(const JsonOptions *options, const RowChange *change) {
    const Definition *table = change->table;
    if (!json_options_want_change(options, change->kind, table)) return false;
    if (change->kind == ITEM_INSERT || table->has_identity) return true;
    ereport(
        WARNING,
        errmsg("wal2json skips a change of \"%s\".\"%s\", which has no replica identity", table->schema, table->name),
        errhint("Give the table a primary key, or REPLICA IDENTITY FULL."));
    return false;
}

/* Format 1. */

typedef enum { NAMES, TYPES, TYPE_OIDS, POSITIONS, OPTIONALS, DEFAULTS, VALUES } Facet;

static void add_facet(Object *object, Facet facet, const DefinedColumn *column, FeedValue value) {
    const JsonOptions *options = object->options;
    const DefinedType *type = options->has_types && options->has_base_types ? &column->base_type : &column->type;
    StringInfo text = object->text;
    switch (facet) {
    case NAMES: escape_json(text, column->name); break;
    case TYPES: add_type_name(text, options->has_modifiers ? type->modified_name : type->catalog_name); break;
    case TYPE_OIDS: appendStringInfo(text, "%u", type->oid); break;
    case POSITIONS: appendStringInfo(text, "%d", column->position + 1); break;
    case OPTIONALS: add_boolean(text, !(column->flags & COLUMN_NOT_NULL)); break;
    case DEFAULTS: add_string_or_null(text, column->default_text); break;
    case VALUES: add_value(object, column, type->oid, value); break;
    }
}

static void add_array(Object *object, const char *name, Facet facet, List *columns, const FeedValue *row) {
    appendStringInfoChar(member(object, name), '[');
    foreach_ptr(DefinedColumn, column, columns) {
        if (foreach_current_index(column) > 0)
            appendStringInfoString(object->text, is_pretty(object->options) ? ", " : ",");
        add_facet(object, facet, column, row[column->position]);
    }
    appendStringInfoChar(object->text, ']');
}

static void add_new_arrays(Object *object, const RowChange *change) {
    const JsonOptions *options = object->options;
    List *columns = columns_of(options, change, ROW_NEW);
    const FeedValue *row = change->new_row;
    add_array(object, "columnnames", NAMES, columns, row);
    if (options->has_types) add_array(object, "columntypes", TYPES, columns, row);
    if (options->has_type_oids) add_array(object, "columntypeoids", TYPE_OIDS, columns, row);
    if (options->has_positions) add_array(object, "columnpositions", POSITIONS, columns, row);
    if (options->has_not_null) add_array(object, "columnoptionals", OPTIONALS, options->has_types ? columns : NIL, row);
    if (options->has_defaults) add_array(object, "columndefaults", DEFAULTS, columns, row);
    add_array(object, "columnvalues", VALUES, columns, row);
}

static void add_primary_key_arrays(Object *parent, const RowChange *change) {
    const JsonOptions *options = parent->options;
    List *columns = columns_of(options, change, ROW_PRIMARY_KEY);
    const FeedValue *row = row_of(change, ROW_PRIMARY_KEY);
    Object object = open_object(options, member(parent, "pk"), IN_KEYS);
    add_array(&object, "pknames", NAMES, columns, row);
    add_array(&object, "pktypes", TYPES, options->has_types ? columns : NIL, row);
    close_object(&object);
}

static void add_identity_arrays(Object *parent, const RowChange *change) {
    const JsonOptions *options = parent->options;
    List *columns = columns_of(options, change, ROW_IDENTITY);
    const FeedValue *row = row_of(change, ROW_IDENTITY);
    Object object = open_object(options, member(parent, "oldkeys"), IN_KEYS);
    add_array(&object, "keynames", NAMES, columns, row);
    if (options->has_types) add_array(&object, "keytypes", TYPES, columns, row);
    if (options->has_type_oids) add_array(&object, "keytypeoids", TYPE_OIDS, columns, row);
    add_array(&object, "keyvalues", VALUES, columns, row);
    close_object(&object);
}

static void send_chunk(Wal2json *plugin) {
    if (!plugin->options.is_chunked) return;
    decoder_write(&plugin->decoder, plugin->unsent);
    resetStringInfo(plugin->unsent);
}

static void begin_transaction_object(Decoder *decoder) {
    Wal2json *plugin = (Wal2json *)decoder;
    const JsonOptions *options = &plugin->options;
    MemoryContext caller = MemoryContextSwitchTo(decoder->transaction_memory);
    plugin->unsent = makeStringInfo();
    MemoryContextSwitchTo(caller);
    plugin->has_changes = false;
    Object object = open_object(options, plugin->unsent, IN_TRANSACTION);
    if (options->has_xids) appendStringInfo(member(&object, "xid"), "%u", decoder->xid);
    if (options->has_lsn) escape_json(member(&object, "nextlsn"), lsn_text(lsn_behind(decoder->time)));
    if (options->has_timestamp) escape_json(member(&object, "timestamp"), decoded_commit_time(decoder));
    if (options->has_origin) appendStringInfoChar(member(&object, "origin"), '0');
    appendStringInfoChar(member(&object, "change"), '[');
    if (options->has_empty_transactions) send_chunk(plugin);
}

static void close_changes(const JsonOptions *options, StringInfo text, bool breaks_line) {
    add_indent(options, text, IN_TRANSACTION, breaks_line);
    appendStringInfoChar(text, ']');
    close_object(&(Object){options, text, .depth = IN_TRANSACTION});
}

static void end_transaction_object(Decoder *decoder) {
    Wal2json *plugin = (Wal2json *)decoder;
    if (!plugin->has_changes && !plugin->options.has_empty_transactions) return;
    close_changes(&plugin->options, plugin->unsent, !plugin->options.is_chunked);
    decoder_write(decoder, plugin->unsent);
}

static Object open_element(Wal2json *plugin, const char *kind) {
    if (!plugin->has_changes && !plugin->options.has_empty_transactions) send_chunk(plugin);
    add_indent(&plugin->options, plugin->unsent, IN_CHANGE - 1, !plugin->options.is_chunked);
    if (plugin->has_changes) appendStringInfoChar(plugin->unsent, ',');
    plugin->has_changes = true;
    Object object = open_object(&plugin->options, plugin->unsent, IN_CHANGE);
    escape_json(member(&object, "kind"), kind);
    return object;
}

static void add_change_element(Decoder *decoder, const RowChange *change) {
    static const char *const KINDS[] = {[ITEM_INSERT] = "insert", [ITEM_UPDATE] = "update", [ITEM_DELETE] = "delete"};
    Wal2json *plugin = (Wal2json *)decoder;
    if (!is_sent(&plugin->options, change)) return;
    Object object = open_element(plugin, KINDS[change->kind]);
    add_table(&object, change->table);
    if (change->new_row) add_new_arrays(&object, change);
    if (plugin->options.has_primary_key && change->table->has_primary_key) add_primary_key_arrays(&object, change);
    if (change->kind != ITEM_INSERT) add_identity_arrays(&object, change);
    close_object(&object);
    send_chunk(plugin);
}

/* wal2json's format 1 has no element for a TRUNCATE. */
static void skip_truncation(Decoder *decoder, List *definitions, int options) {}

static void send_message_alone(Wal2json *plugin, const FeedMessage *message) {
    const JsonOptions *options = &plugin->options;
    StringInfo text = makeStringInfo();
    Object outer = open_object(options, text, IN_TRANSACTION);
    appendStringInfoChar(member(&outer, "change"), '[');
    add_indent(options, text, IN_CHANGE - 1, true);
    Object object = open_object(options, text, IN_CHANGE);
    escape_json(member(&object, "kind"), "message");
    add_message(&object, message);
    close_object(&object);
    close_changes(options, text, true);
    decoder_write(&plugin->decoder, text);
}

static void add_message_element(Decoder *decoder, const FeedMessage *message) {
    Wal2json *plugin = (Wal2json *)decoder;
    if (!json_options_want_message(&plugin->options, message->prefix)) return;
    if (!message->is_transactional) {
        send_message_alone(plugin, message);
        return;
    }
    Object object = open_element(plugin, "message");
    add_message(&object, message);
    close_object(&object);
    send_chunk(plugin);
}

/* Format 2. */

static Object open_action(Decoder *decoder, char action, XLogRecPtr lsn, bool is_transactional) {
    const JsonOptions *options = &((Wal2json *)decoder)->options;
    Object object = open_object(options, makeStringInfo(), 0);
    appendStringInfo(member(&object, "action"), "\"%c\"", action);
    if (options->has_xids)
        appendStringInfoString(member(&object, "xid"), is_transactional ? psprintf("%u", decoder->xid) : "null");
    if (options->has_timestamp)
        add_string_or_null(member(&object, "timestamp"), is_transactional ? decoded_commit_time(decoder) : NULL);
    if (options->has_origin) appendStringInfoString(member(&object, "origin"), is_transactional ? "0" : "null");
    if (options->has_lsn) escape_json(member(&object, "lsn"), lsn_text(lsn));
    return object;
}

static void send_action(Decoder *decoder, Object *object) {
    close_object(object);
    decoder_write(decoder, object->text);
}

static void send_boundary(Decoder *decoder, char action) {
    if (!((Wal2json *)decoder)->options.has_transactions) return;
    Object object = open_action(decoder, action, lsn_of_commit(decoder->time), true);
    if (object.options->has_lsn) escape_json(member(&object, "nextlsn"), lsn_text(lsn_behind(decoder->time)));
    send_action(decoder, &object);
}

static void send_begin(Decoder *decoder) {
    Wal2json *plugin = (Wal2json *)decoder;
    plugin->has_changes = false;
    if (plugin->options.has_empty_transactions) send_boundary(decoder, 'B');
}

/* Without empty transactions, the begin waits for the first change that passes the filters. */
static Object open_change(Decoder *decoder, char action) {
    Wal2json *plugin = (Wal2json *)decoder;
    if (!plugin->has_changes && !plugin->options.has_empty_transactions) send_boundary(decoder, 'B');
    plugin->has_changes = true;
    return open_action(decoder, action, decoder->lsn, true);
}

static void send_commit(Decoder *decoder) {
    Wal2json *plugin = (Wal2json *)decoder;
    if (plugin->has_changes || plugin->options.has_empty_transactions) send_boundary(decoder, 'C');
}

static void add_column(const Object *parent, const DefinedColumn *column, FeedValue value, RowPart part) {
    const JsonOptions *options = parent->options;
    const DefinedType *named = options->has_base_types ? &column->base_type : &column->type;
    Object object = open_object(options, parent->text, 0);
    escape_json(member(&object, "name"), column->name);
    if (options->has_types) add_type_name(member(&object, "type"), named->modified_name);
    if (options->has_type_oids) appendStringInfo(member(&object, "typeoid"), "%u", column->type.oid);
    if (part != ROW_PRIMARY_KEY) {
        member(&object, "value");
        add_value(&object, column, column->type.oid, value);
    }
    if (part == ROW_NEW) {
        if (options->has_not_null) add_boolean(member(&object, "optional"), !(column->flags & COLUMN_NOT_NULL));
        if (options->has_positions) appendStringInfo(member(&object, "position"), "%d", column->position + 1);
        if (options->has_defaults) add_string_or_null(member(&object, "default"), column->default_text);
    }
    close_object(&object);
}

static void add_columns(Object *object, const char *name, const RowChange *change, RowPart part) {
    appendStringInfoChar(member(object, name), '[');
    foreach_ptr(DefinedColumn, column, columns_of(object->options, change, part)) {
        if (foreach_current_index(column) > 0) appendStringInfoChar(object->text, ',');
        add_column(object, column, row_of(change, part)[column->position], part);
    }
    appendStringInfoChar(object->text, ']');
}

static void send_change(Decoder *decoder, const RowChange *change) {
    static const char ACTIONS[] = {[ITEM_INSERT] = 'I', [ITEM_UPDATE] = 'U', [ITEM_DELETE] = 'D'};
    if (!is_sent(&((Wal2json *)decoder)->options, change)) return;
    Object object = open_change(decoder, ACTIONS[change->kind]);
    add_table(&object, change->table);
    if (change->new_row) add_columns(&object, "columns", change, ROW_NEW);
    if (change->kind != ITEM_INSERT) add_columns(&object, "identity", change, ROW_IDENTITY);
    if (object.options->has_primary_key) add_columns(&object, "pk", change, ROW_PRIMARY_KEY);
    send_action(decoder, &object);
}

static void send_truncations(Decoder *decoder, List *definitions, int options) {
    foreach_ptr(Definition, table, definitions) {
        if (!json_options_want_change(&((Wal2json *)decoder)->options, ITEM_TRUNCATE, table)) continue;
        Object object = open_change(decoder, 'T');
        add_table(&object, table);
        send_action(decoder, &object);
    }
}

static void send_message(Decoder *decoder, const FeedMessage *message) {
    if (!json_options_want_message(&((Wal2json *)decoder)->options, message->prefix)) return;
    Object object =
        message->is_transactional ? open_change(decoder, 'M') : open_action(decoder, 'M', decoder->lsn, false);
    add_message(&object, message);
    send_action(decoder, &object);
}

Decoder *wal2json_open(List *options, MessageSink sink, void *state) {
    static const DecoderMethods FORMATS[] = {
        {begin_transaction_object, add_change_element, skip_truncation, add_message_element, end_transaction_object},
        {send_begin, send_change, send_truncations, send_message, send_commit},
    };
    Wal2json *plugin = palloc0_object(Wal2json);
    plugin->options = json_options_read(options);
    decoder_init(&plugin->decoder, &FORMATS[plugin->options.format - 1], sink, state);
    return &plugin->decoder;
}
