/* Writes and reads the single values of which keys are made. */

#pragma once

#include "layouts.h"

/* An *unsorted part* of a key is exact, but its bytes don't sort as its values do. runs.c sorts these. */
typedef enum {
    UNSORTED_NONE,
    UNSORTED_TEXT,  /* A text behind its weights. */
    UNSORTED_LABEL, /* The OID of an enum's label. ALTER TYPE can renumber the labels' order, so no key can hold that. */
    UNSORTED_CUT,   /* The end of a value that was too long for a key (encoded_values.c). */
} UnsortedKind;

typedef struct {
    UnsortedKind kind;
    int start; /* These two are offsets in the key. */
    int end;
    int position; /* Its column. */
} Unsorted;

typedef struct {
    const uint8 *origin;
    const uint8 *at;
    const uint8 *end;
    uint8 inversion;
    bool ends_at_cut;      /* `end` is where the current value would be cut. */
    bool is_cut;           /* The value goes on beyond that. The reader then gives zeros. */
    const uint8 *cut_part; /* Where the unsorted part begins in which the cut falls, or NULL. */
    int position;          /* The current column. */
    const uint8 *sought;   /* If not NULL, `found` gets the first unsorted part that ends after this place. */
    Unsorted found;
} KeyReader;

/* Appends a value of a type that has a kind (key_kind_of). */
void scalar_add(StringInfo key, Oid type, Datum value);
void scalar_add_integer(StringInfo key, int64 number);
void scalar_add_string(StringInfo key, const char *data, int length);
/* The bytes by which a text, a name or a char(n) compares. */
Bytes scalar_letters(Oid type, Datum value);
/* Appends a text's weights and their end. Refuses if the index was built with other weights. */
void scalar_add_weights(StringInfo key, const KeyColumn *column, Bytes letters);
void scalar_invert_from(StringInfo key, int start);

static inline uint8 scalar_take_byte(KeyReader *key) {
    if (likely(key->at < key->end)) return *key->at++ ^ key->inversion;
    if (!key->ends_at_cut) elog(ERROR, "a stored key ends inside a value");
    key->is_cut = true;
    return 0;
}

/* Reads a value of a type whose bytes give it back. */
Datum scalar_take(KeyReader *key, Oid type);
Datum scalar_take_integer(KeyReader *key);
Datum scalar_take_string(KeyReader *key);

void scalar_pass(KeyReader *key, Oid type);
void scalar_pass_bytes(KeyReader *key, int count);
void scalar_pass_string(KeyReader *key);
void scalar_pass_weights(KeyReader *key);
/* These two also note their unsorted part. */
void scalar_pass_text(KeyReader *key, bool has_weights);
void scalar_pass_label(KeyReader *key);

/* Notes that the bytes from `start` up to the reader's place are unsorted. */
void scalar_note_unsorted(KeyReader *key, UnsortedKind kind, const uint8 *start);
