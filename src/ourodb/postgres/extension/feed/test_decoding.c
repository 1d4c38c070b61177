/* Prints a line for each change, such as `table public.notes: INSERT: id[integer]:1 body[text]:'hello'`. */

#include "test_decoding.h"

#include "../base/errors.h"

#include "catalog/pg_type_d.h"
#include "utils/builtins.h"

typedef struct {
    Decoder decoder;
    bool has_xids;
    bool has_timestamp;
} TestDecoding;

static StringInfo line_with(const char *start) {
    StringInfo line = makeStringInfo();
    appendStringInfoString(line, start);
    return line;
}

static void print_begin(Decoder *decoder) {
    StringInfo line = line_with("BEGIN");
    if (((TestDecoding *)decoder)->has_xids) appendStringInfo(line, " %u", decoder->xid);
    decoder_write(decoder, line);
}

static void print_commit(Decoder *decoder) {
    StringInfo line = line_with("COMMIT");
    if (((TestDecoding *)decoder)->has_xids) appendStringInfo(line, " %u", decoder->xid);
    if (((TestDecoding *)decoder)->has_timestamp) appendStringInfo(line, " (at %s)", decoded_commit_time(decoder));
    decoder_write(decoder, line);
}

static void add_quoted(StringInfo line, Bytes text) {
    appendStringInfoChar(line, '\'');
    for (const char *quote; (quote = memchr(text.data, '\'', text.length));) {
        int length = quote + 1 - text.data;
        appendBinaryStringInfo(line, text.data, length);
        appendStringInfoChar(line, '\'');
        text = bytes_from(text, length);
    }
    appendBinaryStringInfo(line, text.data, text.length);
    appendStringInfoChar(line, '\'');
}

static void add_value(StringInfo line, const DefinedColumn *column, FeedValue value) {
    Oid type = column->type.oid;
    if (!value.text.data) {
        appendStringInfoString(line, value.is_unchanged ? "unchanged-toast-datum" : "null");
        return;
    }
    Bytes text = decoded_text(column, value);
    if (type == BITOID || type == VARBITOID) appendStringInfoChar(line, 'B');
    if (type == BOOLOID) appendStringInfoString(line, *text.data == 't' ? "true" : "false");
    else if (type_is_number(type)) appendBinaryStringInfo(line, text.data, text.length);
    else add_quoted(line, text);
}

static void add_row(StringInfo line, const Definition *table, const FeedValue *row, bool shows_nulls) {
    foreach_ptr(DefinedColumn, column, table->columns) {
        if (!row[column->position].text.data && !shows_nulls) continue;
        appendStringInfo(line, " %s[%s]:", quote_identifier(column->name), column->type.name);
        add_value(line, column, row[column->position]);
    }
}

static void print_change(Decoder *decoder, const RowChange *change) {
    static const char *const VERBS[] = {[ITEM_INSERT] = "INSERT", [ITEM_UPDATE] = "UPDATE", [ITEM_DELETE] = "DELETE"};
    const Definition *table = change->table;
    bool has_both = change->old_row && change->new_row;
    StringInfo line = line_with("table ");
    appendStringInfo(line, "%s: %s:", quote_qualified_identifier(table->schema, table->name), VERBS[change->kind]);
    if (has_both) appendStringInfoString(line, " old-key:");
    if (change->old_row) add_row(line, table, change->old_row, false);
    if (has_both) appendStringInfoString(line, " new-tuple:");
    if (change->new_row) add_row(line, table, change->new_row, true);
    if (!change->old_row && !change->new_row) appendStringInfoString(line, " (no-tuple-data)");
    decoder_write(decoder, line);
}

static void print_truncation(Decoder *decoder, List *definitions, int options) {
    StringInfo line = line_with("table ");
    foreach_ptr(Definition, table, definitions) {
        if (foreach_current_index(table) > 0) appendStringInfoString(line, ", ");
        appendStringInfoString(line, quote_qualified_identifier(table->schema, table->name));
    }
    appendStringInfo(line, ": TRUNCATE:%s%s%s", options & TRUNCATE_RESTARTS ? " restart_seqs" : "",
                     options & TRUNCATE_CASCADES ? " cascade" : "", options ? "" : " (no-flags)");
    decoder_write(decoder, line);
}

static void print_message(Decoder *decoder, const FeedMessage *message) {
    StringInfo line = makeStringInfo();
    appendStringInfo(line, "message: transactional: %d prefix: %s, sz: %d content:", message->is_transactional,
                     message->prefix, message->content.length);
    appendBinaryStringInfo(line, message->content.data, message->content.length);
    decoder_write(decoder, line);
}

Decoder *test_decoding_open(List *options, MessageSink sink, void *state) {
    static const DecoderMethods METHODS = {print_begin, print_change, print_truncation, print_message, print_commit};
    TestDecoding *plugin = palloc0_object(TestDecoding);
    decoder_init(&plugin->decoder, &METHODS, sink, state);
    plugin->has_xids = true;
    /* The feed has no empty transactions, none from another origin, and none that is still open. */
    bool without_effect, has_rewrites = false;
    const PluginFlag flags[] = {
        {"include-xids", &plugin->has_xids},          {"include-timestamp", &plugin->has_timestamp},
        {"force-binary", &plugin->decoder.is_binary}, {"include-rewrites", &has_rewrites},
        {"skip-empty-xacts", &without_effect},        {"only-local", &without_effect},
        {"stream-changes", &without_effect},          {NULL},
    };
    foreach_node(DefElem, option, options) {
        if (!plugin_flag_take(flags, option)) plugin_refuse_option(option);
    }
    if (has_rewrites) refuse("the option \"include-rewrites\"", "The rewrite of a table sends no rows. Leave it out.");
    return &plugin->decoder;
}
