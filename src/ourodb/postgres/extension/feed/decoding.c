/* Finds the definitions and rows in a transaction's items, and hands them to a plugin. Items get pgoutput's LSNs. */

#include "decoding.h"

#include "../base/timeline.h"
#include "publications.h"
#include "reader.h"
#include "styles.h"

#include "catalog/namespace.h"
#include "commands/defrem.h"
#include "libpq/pqformat.h"
#include "replication/logicalproto.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

typedef struct {
    Oid oid;
    MemoryContext memory;
    int publication_count; /* Each change has a byte for each. */
    Bytes stored;          /* Absent if the writer saw no slot that needs a definition. */
    Definition definition;
} DecodedTable;

void decoder_init(Decoder *decoder, const DecoderMethods *methods, MessageSink sink, void *state) {
    HASHCTL layout = {.keysize = sizeof(Oid), .entrysize = sizeof(DecodedTable), .hcxt = CurrentMemoryContext};
    *decoder = (Decoder){methods, sink, state, .memory = CurrentMemoryContext};
    decoder->tables = hash_create("tables of a decoder", 16, &layout, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
    foreach_oid(schema, fetch_search_path(false)) {
        char *name = get_namespace_name(schema);
        if (name) decoder->search_path = lappend(decoder->search_path, name);
    }
}

static Bytes take_counted(StringInfo from) {
    int length = pq_getmsgint(from, 4);
    return (Bytes){pq_getmsgbytes(from, length), length};
}

static void take_table(Decoder *decoder, StringInfo item) {
    Oid oid = pq_getmsgint(item, 4);
    bool is_known;
    DecodedTable *table = hash_search(decoder->tables, &oid, HASH_ENTER, &is_known);
    if (!is_known)
        *table = (DecodedTable){
            oid, .memory = AllocSetContextCreate(decoder->memory, "OuroDB definition", ALLOCSET_SMALL_SIZES)};
    Bytes stored = NO_BYTES;
    for (table->publication_count = 0; item->cursor < item->len; table->publication_count++) {
        bool is_of_plugins = strcmp(pq_getmsgrawstring(item), PLUGINS_PUBLICATION) == 0;
        pq_getmsgbytes(item, sizeof(uint8[2])); /* The level and the actions. */
        Bytes relation = take_counted(item);
        if (is_of_plugins) stored = relation;
    }
    if (bytes_equal(table->stored, stored)) return;
    MemoryContextReset(table->memory);
    MemoryContext caller = MemoryContextSwitchTo(table->memory);
    table->stored = bytes_copy(table->memory, stored);
    if (stored.data) table->definition = definition_read(table->stored, decoder->search_path);
    MemoryContextSwitchTo(caller);
}

/* A slot's creation waits for the writers that don't know of it, so each change after its start has a definition. */
static const DecodedTable *table_in(const Decoder *decoder, StringInfo item) {
    DecodedTable *table = hash_search(decoder->tables, &(Oid){pq_getmsgint(item, 4)}, HASH_FIND, NULL);
    if (!table || !table->stored.data) elog(ERROR, "a record of the feed does not define its table");
    return table;
}

/* Returns NULL for a row that the change lacks. */
static const FeedValue *take_row(StringInfo item, const Definition *table, bool is_expected) {
    int count = pq_getmsgint(item, 2);
    FeedValue *values = palloc_array(FeedValue, count);
    for (int i = 0; i < count; i++) {
        char kind = pq_getmsgbyte(item);
        values[i].text = kind == LOGICALREP_COLUMN_TEXT ? take_counted(item) : NO_BYTES;
        values[i].is_unchanged = kind == LOGICALREP_COLUMN_UNCHANGED;
    }
    if (is_expected && table->columns && ((DefinedColumn *)llast(table->columns))->position >= count)
        elog(ERROR, "a row of the feed lacks a column");
    return is_expected ? values : NULL;
}

static void begin(Decoder *decoder) {
    if (!decoder->has_begun) decoder->methods->begin(decoder);
    decoder->has_begun = true;
}

static void take_change(Decoder *decoder, ItemKind kind, StringInfo item) {
    const DecodedTable *table = table_in(decoder, item);
    pq_getmsgbytes(item, table->publication_count);
    bool shows_old = pq_getmsgbyte(item) && table->definition.has_identity;
    RowChange change = {kind, .table = &table->definition};
    change.old_row = take_row(item, change.table, shows_old);
    change.new_row = take_row(item, change.table, kind != ITEM_DELETE);
    begin(decoder);
    decoder->methods->change(decoder, &change);
}

static void take_truncation(Decoder *decoder, StringInfo item) {
    int options = pq_getmsgbyte(item);
    List *definitions = NIL;
    while (item->cursor < item->len) definitions = lappend(definitions, (void *)&table_in(decoder, item)->definition);
    begin(decoder);
    decoder->methods->truncate(decoder, definitions, options);
}

/* A message that has its time to itself gets that time's end, so a client that confirms it won't get it again. */
static void take_message(Decoder *decoder, StringInfo item, bool is_alone) {
    FeedMessage message = {.is_transactional = pq_getmsgbyte(item)};
    message.prefix = pq_getmsgrawstring(item);
    message.content = (Bytes){item->data + item->cursor, item->len - item->cursor};
    if (message.is_transactional) {
        begin(decoder);
    } else if (is_alone) {
        decoder->lsn = lsn_behind(decoder->time);
        decoder->xid = InvalidTransactionId;
    }
    decoder->methods->message(decoder, &message);
}

static void take_item(void *state, FeedItem *item) {
    Decoder *decoder = state;
    decoder->lsn = item->is_last ? lsn_of_commit(decoder->time) - 1 : item->lsn;
    if (item->kind == ITEM_TABLE) take_table(decoder, &item->body);
    else if (item->kind == ITEM_TRUNCATE) take_truncation(decoder, &item->body);
    else if (item->kind == ITEM_MESSAGE) take_message(decoder, &item->body, item->is_alone);
    else take_change(decoder, item->kind, &item->body);
    if (item->asks_keepalive) decoder->sink(decoder->state, decoder->lsn, decoder->xid, NO_BYTES);
}

void decoder_send(Decoder *decoder, List *records) {
    const FeedRecord *first = linitial(records);
    decoder->transaction_memory = CurrentMemoryContext;
    decoder->xid = first->head.xid;
    decoder->time = first->time;
    decoder->has_begun = false;
    reader_visit_items(records, take_item, decoder);
    decoder->lsn = lsn_behind(first->time);
    if (decoder->has_begun) decoder->methods->commit(decoder);
}

void decoder_write(Decoder *decoder, StringInfo text) {
    decoder->sink(decoder->state, decoder->lsn, decoder->xid, (Bytes){text->data, text->len});
}

Bytes decoded_text(const DefinedColumn *column, FeedValue value) {
    return style_differs() ? style_convert(column->type.oid, value.text) : value.text;
}

const char *decoded_commit_time(const Decoder *decoder) { return timestamptz_to_str(time_of_moment(decoder->time)); }

bool type_is_number(Oid type) {
    return type == INT2OID || type == INT4OID || type == INT8OID || type == OIDOID || type == FLOAT4OID ||
           type == FLOAT8OID || type == NUMERICOID;
}

bool plugin_flag_take(const PluginFlag *flags, DefElem *option) {
    while (flags->name && strcmp(flags->name, option->defname) != 0) flags++;
    if (!flags->name) return false;
    if (!option->arg) *flags->value = true;
    else if (!parse_bool(defGetString(option), flags->value)) plugin_refuse_value(option, "It is true or false.");
    return true;
}

void plugin_refuse_value(DefElem *option, const char *expected) {
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
            errmsg("could not parse value \"%s\" for parameter \"%s\"", defGetString(option), option->defname),
            errhint("%s", expected));
}

void plugin_refuse_option(DefElem *option) {
    ereport(
        ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
        errmsg("option \"%s\" = \"%s\" is unknown", option->defname, option->arg ? defGetString(option) : "(null)"));
}
