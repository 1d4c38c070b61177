/* The options of wal2json 2.7, and the filters among them. */

#pragma once

#include "decoding.h"

typedef struct {
    int format;
    bool has_transactions; /* Format 2 sends a transaction's begin and commit. */
    bool has_empty_transactions;
    bool names_roots; /* A partition appears as the root of its tree, also to the filters. */
    bool has_xids;
    bool has_timestamp;
    bool has_origin;
    bool has_lsn;
    bool has_schemas;
    bool has_types;
    bool has_modifiers;
    bool has_type_oids;
    bool has_base_types; /* A domain appears as its base type. */
    bool has_positions;
    bool has_not_null;
    bool has_defaults;
    bool has_primary_key;
    bool quotes_numbers;
    bool is_pretty;
    bool is_chunked; /* Format 1 sends each change as a message of its own. */
    int actions;     /* A bit for each ItemKind. */
    List *added_tables;
    List *filtered_tables;
    List *added_prefixes;
    List *filtered_prefixes;
} JsonOptions;

/* `options` has the client's DefElems. */
JsonOptions json_options_read(List *options);

TableName json_options_name(const JsonOptions *options, const Definition *table);

bool json_options_want_change(const JsonOptions *options, ItemKind kind, const Definition *table);
bool json_options_want_message(const JsonOptions *options, const char *prefix);
