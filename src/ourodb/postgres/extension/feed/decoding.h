/* Takes records apart for the plugins that print text, in the manner of PostgreSQL's callbacks for output plugins. */

#pragma once

#include "definitions.h"
#include "pgoutput.h"

#include "nodes/parsenodes.h"
#include "utils/hsearch.h"

typedef struct Decoder Decoder;

/* One column of a row. Its text is in the feed's style, and is absent for a null. */
typedef struct {
    Bytes text;
    bool is_unchanged; /* An update has kept this long value, and the record lacks it. */
} FeedValue;

typedef struct {
    ItemKind kind;
    const Definition *table;
    const FeedValue *old_row; /* By the columns' positions; or NULL. Outside the identity it has nulls. */
    const FeedValue *new_row;
} RowChange;

typedef struct {
    bool is_transactional;
    const char *prefix;
    Bytes content;
} FeedMessage;

/* A plugin's callbacks. A message that isn't transactional may come outside `begin` and `commit`. */
typedef struct {
    void (*begin)(Decoder *decoder);
    void (*change)(Decoder *decoder, const RowChange *change);
    void (*truncate)(Decoder *decoder, List *definitions, int options);
    void (*message)(Decoder *decoder, const FeedMessage *message);
    void (*commit)(Decoder *decoder);
} DecoderMethods;

/* A plugin's state begins with this. */
struct Decoder {
    const DecoderMethods *methods;
    MessageSink sink;
    void *state;
    bool is_binary; /* The client has asked the plugin to count as binary. */
    MemoryContext memory;
    List *search_path; /* The names of the reader's schemas. */
    HTAB *tables;

    /* The current transaction. Each callback's own memory ends with the call. */
    MemoryContext transaction_memory;
    TransactionId xid;
    Moment time;
    XLogRecPtr lsn; /* The LSN of the current item; at the commit, the transaction's end. */
    bool has_begun;
};

/* Sets a decoder up in the current memory context, inside a transaction. */
void decoder_init(Decoder *decoder, const DecoderMethods *methods, MessageSink sink, void *state);

/* Sends the records of one time, as one transaction. */
void decoder_send(Decoder *decoder, List *records);

/* Passes a plugin's output to the client, as one message. */
void decoder_write(Decoder *decoder, StringInfo text);

/* Returns a value's text in the reader's style. */
Bytes decoded_text(const DefinedColumn *column, FeedValue value);
const char *decoded_commit_time(const Decoder *decoder);
/* Whether the plugins print a type's values without quotes. */
bool type_is_number(Oid type);

typedef struct {
    const char *name;
    bool *value;
} PluginFlag;

/* Sets the flag that an option names, and returns whether the list has it. The list ends with a null name. */
bool plugin_flag_take(const PluginFlag *flags, DefElem *option);
pg_noreturn void plugin_refuse_value(DefElem *option, const char *expected);
pg_noreturn void plugin_refuse_option(DefElem *option);
