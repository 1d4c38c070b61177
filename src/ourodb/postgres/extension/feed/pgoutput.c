/* Chooses what a reader's publications want of each item, and writes that in the reader's encoding.
 *
 * Debezium finds its place in a repeated transaction by the LSN of a change. So each has its own, below the commit's.
 * Those of different transactions may coincide, but for the last: an offset mostly rests there.
 */

#include "pgoutput.h"

#include "../base/errors.h"
#include "../base/timeline.h"
#include "publications.h"
#include "reader.h"
#include "styles.h"

#include "catalog/pg_publication.h"
#include "commands/defrem.h"
#include "libpq/pqformat.h"
#include "replication/logicalproto.h"
#include "utils/lsyscache.h"
#include "utils/varlena.h"

/* A table as this reader gets it. */
typedef struct {
    Oid oid;
    Bytes description;
    List *actions;  /* The actions of each publication, or none for one that the reader ignores. */
    Bytes relation; /* A part of the description, which the following fields repeat. */
    Oid shown;
    char identity;
    List *positions;
    List *types;
} Table;

/* The description of a relation that the client has last received. */
typedef struct {
    Oid oid;
    Bytes relation;
} SentRelation;

struct Output {
    MessageSink sink;
    void *state;
    MemoryContext memory;
    List *publications;
    bool has_messages;
    HTAB *tables;
    HTAB *sent_relations;
    ReorderBufferTXN transaction;
    bool has_begun;
    XLogRecPtr lsn;      /* The LSN of the current item. */
    StringInfoData held; /* The messages of the last change, each behind its length, until another follows. */
    XLogRecPtr held_lsn;
};

static void read_option(Output *output, DefElem *option) {
    static const char *const WITHOUT_EFFECT[] = {"proto_version", "binary", "streaming", "origin", "two_phase"};
    const char *name = option->defname;
    for (size_t i = 0; i < lengthof(WITHOUT_EFFECT); i++) {
        if (strcmp(name, WITHOUT_EFFECT[i]) == 0) return;
    }
    if (strcmp(name, "messages") == 0) output->has_messages = defGetBoolean(option);
    else if (strcmp(name, "publication_names") != 0)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("unrecognized pgoutput option: %s", name));
    else if (!SplitIdentifierString(pstrdup(defGetString(option)), ',', &output->publications))
        ereport(ERROR, errcode(ERRCODE_INVALID_NAME), errmsg("invalid publication_names syntax"));
}

static HTAB *table_by_oid(Size entry_bytes) {
    HASHCTL layout = {.keysize = sizeof(Oid), .entrysize = entry_bytes, .hcxt = CurrentMemoryContext};
    return hash_create("tables of a feed", 16, &layout, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

Output *output_open(List *options, MessageSink sink, void *state) {
    Output *output = palloc_object(Output);
    *output = (Output){sink, state, CurrentMemoryContext, .tables = table_by_oid(sizeof(Table)),
                       .sent_relations = table_by_oid(sizeof(SentRelation))};
    initStringInfo(&output->held);
    foreach_node(DefElem, option, options) read_option(output, option);
    if (!output->publications)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("option \"publication_names\" missing"));
    foreach_ptr(char, name, output->publications) {
        if (!OidIsValid(get_publication_oid(name, true)))
            ereport(WARNING, errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("publication \"%s\" does not exist", name));
    }
    return output;
}

static StringInfoData reading(Bytes bytes) { return (StringInfoData){.data = (char *)bytes.data, .len = bytes.length}; }

static bool has_more(const StringInfoData *from) { return from->cursor < from->len; }

static Bytes take_counted(StringInfo from) {
    int length = pq_getmsgint(from, 4);
    return (Bytes){pq_getmsgbytes(from, length), length};
}

static Bytes rest_of(StringInfo from) { return (Bytes){from->data + from->cursor, from->len - from->cursor}; }

static void deliver(Output *output, XLogRecPtr lsn, StringInfo message) {
    output->sink(output->state, lsn, output->transaction.xid, (Bytes){message->data, message->len});
}

static void send_held(Output *output, XLogRecPtr lsn) {
    if (output->held.len > 0 && !output->has_begun) {
        StringInfo begin = makeStringInfo();
        logicalrep_write_begin(begin, &output->transaction);
        deliver(output, lsn, begin);
        output->has_begun = true;
    }
    while (has_more(&output->held))
        output->sink(output->state, lsn, output->transaction.xid, take_counted(&output->held));
    /* A walsender lives for months, and must not keep the room of its largest change. */
    if (output->held.maxlen > FEED_PIECE_BYTES)
        output->held.data = repalloc(output->held.data, output->held.maxlen = FEED_PIECE_BYTES);
    resetStringInfo(&output->held);
}

static void hold(Output *output, StringInfo message) {
    if (output->held_lsn != output->lsn) send_held(output, output->held_lsn);
    output->held_lsn = output->lsn;
    pq_sendint32(&output->held, message->len);
    pq_sendbytes(&output->held, message->data, message->len);
}

static StringInfo message_of(LogicalRepMsgType type, uint32 number) {
    StringInfo message = makeStringInfo();
    pq_sendbyte(message, type);
    pq_sendint32(message, number);
    return message;
}

static void copy_names(StringInfo to, StringInfo from, int count) {
    while (count-- > 0) pq_sendstring(to, pq_getmsgrawstring(from));
}

/* Fills in the table's last fields, and returns the messages that describe it. */
static List *read_relation(Table *table) {
    StringInfoData from = reading(bytes_from(table->relation, sizeof(uint32)));
    StringInfo relation = message_of(LOGICAL_REP_MSG_RELATION, table->shown = pq_getmsgint(&from, 4));
    copy_names(relation, &from, 2);
    pq_sendbyte(relation, table->identity = pq_getmsgbyte(&from));
    StringInfo columns = makeStringInfo();
    List *messages = NIL;
    while (has_more(&from)) {
        table->positions = lappend_int(table->positions, pq_getmsgint(&from, 2));
        pq_sendbyte(columns, pq_getmsgbyte(&from));
        copy_names(columns, &from, 1);
        Oid type = pq_getmsgint(&from, 4);
        table->types = lappend_oid(table->types, type);
        pq_sendint32(columns, type);
        pq_sendint32(columns, pq_getmsgint(&from, 4));
        if (type < FirstGenbkiObjectId) continue;
        messages = lappend(messages, message_of(LOGICAL_REP_MSG_TYPE, type));
        copy_names(llast(messages), &from, 2);
    }
    pq_sendint16(relation, list_length(table->positions));
    pq_sendbytes(relation, columns->data, columns->len);
    return lappend(messages, relation);
}

static bool is_wanted(const Output *output, const char *publication) {
    if (strcmp(publication, PLUGINS_PUBLICATION) == 0) return false;
    foreach_ptr(char, name, output->publications) {
        if (strcmp(name, publication) == 0) return true;
    }
    return false;
}

/* Of several publications, those count that show the table as its highest ancestor. */
static void choose_publications(const Output *output, Table *table) {
    int highest = -1;
    for (int pass = 0; pass < 2; pass++) {
        for (StringInfoData from = reading(table->description); has_more(&from);) {
            bool is_listed = is_wanted(output, pq_getmsgrawstring(&from));
            int level = pq_getmsgbyte(&from), actions = pq_getmsgbyte(&from);
            Bytes relation = take_counted(&from);
            if (is_listed) highest = Max(highest, level);
            if (pass == 0) continue;
            table->actions = lappend_int(table->actions, is_listed && level == highest ? actions : 0);
            if (llast_int(table->actions) == 0) continue;
            if (table->relation.data && !bytes_equal(table->relation, relation))
                refuse("different column lists for one table in a reader's publications", "Nor does PostgreSQL.");
            table->relation = relation;
        }
    }
}

static void take_table(Output *output, StringInfo item) {
    Table table = {.oid = pq_getmsgint(item, 4)};
    bool is_known;
    Table *known = hash_search(output->tables, &table.oid, HASH_ENTER, &is_known);
    if (is_known && bytes_equal(known->description, rest_of(item))) return;
    if (is_known) {
        pfree((char *)known->description.data);
        list_free(known->actions);
        list_free(known->positions);
        list_free(known->types);
    }
    table.description = bytes_copy(output->memory, rest_of(item));
    choose_publications(output, &table);
    if (table.relation.data) read_relation(&table);
    MemoryContext caller = MemoryContextSwitchTo(output->memory);
    table.actions = list_copy(table.actions);
    table.positions = list_copy(table.positions);
    table.types = list_copy(table.types);
    MemoryContextSwitchTo(caller);
    *known = table;
}

static const Table *table_in(const Output *output, StringInfo item) {
    Table *table = hash_search(output->tables, &(Oid){pq_getmsgint(item, 4)}, HASH_FIND, NULL);
    if (!table) elog(ERROR, "a record of the feed does not describe its table");
    return table;
}

static void introduce(Output *output, const Table *table) {
    bool is_known;
    SentRelation *sent = hash_search(output->sent_relations, &table->shown, HASH_ENTER, &is_known);
    if (is_known && bytes_equal(sent->relation, table->relation)) return;
    if (is_known) pfree((char *)sent->relation.data);
    sent->relation = bytes_copy(output->memory, table->relation);
    foreach_ptr(StringInfoData, message, read_relation(&(Table){.relation = table->relation})) hold(output, message);
}

/* Copies a row into a message. With the tag 0 it only passes the row. */
static void copy_row(StringInfo to, StringInfo item, const Table *table, char tag) {
    int count = pq_getmsgint(item, 2);
    char *kinds = palloc(count);
    Bytes *texts = palloc_array(Bytes, count);
    for (int i = 0; i < count; i++)
        texts[i] = (kinds[i] = pq_getmsgbyte(item)) == LOGICALREP_COLUMN_TEXT ? take_counted(item) : NO_BYTES;
    if (!tag) return;
    pq_sendbyte(to, tag);
    pq_sendint16(to, list_length(table->positions));
    bool converts = style_differs();
    foreach_int(at, table->positions) {
        if (at >= count) elog(ERROR, "a row of the feed lacks a column");
        pq_sendbyte(to, kinds[at]);
        if (!texts[at].data) continue;
        if (converts) texts[at] = style_convert(list_nth_oid(table->types, foreach_current_index(at)), texts[at]);
        pq_sendcountedtext(to, texts[at].data, texts[at].length);
    }
}

/* An update into or out of the filters becomes an insert or a delete. */
static void take_change(Output *output, ItemKind kind, StringInfo item) {
    static const LogicalRepMsgType TYPES[] = {[MATCH_OLD] = LOGICAL_REP_MSG_DELETE,
                                              [MATCH_NEW] = LOGICAL_REP_MSG_INSERT,
                                              [MATCH_OLD | MATCH_NEW] = LOGICAL_REP_MSG_UPDATE};
    const Table *table = table_in(output, item);
    int match = 0;
    foreach_int(actions, table->actions) match |=
        pq_getmsgbyte(item) & (actions & 1 << kind ? MATCH_OLD | MATCH_NEW : 0);
    if (!match) return;
    bool has_old = (pq_getmsgbyte(item) && match & MATCH_OLD) || match == MATCH_OLD;
    StringInfo message = message_of(TYPES[match], table->shown);
    copy_row(message, item, table, !has_old ? 0 : table->identity == REPLICA_IDENTITY_FULL ? 'O' : 'K');
    copy_row(message, item, table, match & MATCH_NEW ? 'N' : 0);
    introduce(output, table);
    hold(output, message);
}

static void take_truncation(Output *output, StringInfo item) {
    int options = pq_getmsgbyte(item);
    List *shown = NIL;
    while (has_more(item)) {
        const Table *table = table_in(output, item);
        foreach_int(actions, table->actions) {
            if (!(actions & 1 << ITEM_TRUNCATE)) continue;
            introduce(output, table);
            shown = lappend_oid(shown, table->shown);
            break;
        }
    }
    StringInfo message = message_of(LOGICAL_REP_MSG_TRUNCATE, list_length(shown));
    pq_sendbyte(message, options);
    foreach_oid(oid, shown) pq_sendint32(message, oid);
    if (shown) hold(output, message);
}

static void take_message(Output *output, StringInfo item, bool is_alone) {
    bool is_transactional = pq_getmsgbyte(item), is_bare = is_alone && !is_transactional;
    const char *prefix = pq_getmsgrawstring(item);
    XLogRecPtr lsn = is_bare ? output->transaction.end_lsn : output->lsn;
    StringInfo message = makeStringInfo();
    Bytes content = rest_of(item);
    logicalrep_write_message(message, InvalidTransactionId, lsn, is_transactional, prefix, content.length,
                             content.data);
    if (is_bare) deliver(output, lsn, message);
    else hold(output, message);
}

static void take_item(void *state, FeedItem *item) {
    Output *output = state;
    output->lsn = item->lsn;
    if (item->kind == ITEM_TABLE) take_table(output, &item->body);
    else if (item->kind == ITEM_TRUNCATE) take_truncation(output, &item->body);
    else if (item->kind != ITEM_MESSAGE) take_change(output, item->kind, &item->body);
    else if (output->has_messages) take_message(output, &item->body, item->is_alone);
    if (item->asks_keepalive) output->sink(output->state, output->lsn, InvalidTransactionId, NO_BYTES);
}

void output_send(Output *output, List *records) {
    Moment time = ((FeedRecord *)linitial(records))->time;
    output->transaction = (ReorderBufferTXN){.xid = ((FeedRecord *)linitial(records))->head.xid,
                                             .final_lsn = lsn_of_commit(time),
                                             .end_lsn = lsn_behind(time),
                                             .xact_time.commit_time = time_of_moment(time)};
    output->has_begun = false;
    reader_visit_items(records, take_item, output);
    send_held(output, lsn_of_commit(time) - 1);
    if (!output->has_begun) return;
    StringInfo commit = makeStringInfo();
    logicalrep_write_commit(commit, &output->transaction, lsn_of_commit(time));
    deliver(output, lsn_behind(time), commit);
}
