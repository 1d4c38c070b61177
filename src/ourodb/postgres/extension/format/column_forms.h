/* What the keys of an index have of each column. An index keeps the forms of its descriptor (descriptors.h). */

#pragma once

#include "postgres.h"

#include "encodings.h"

#include "nodes/execnodes.h"

/* In each form, equal values have equal bytes. Descriptors store these numbers. */
typedef enum {
    FORM_NOTHING = 0,
    FORM_HASH = 1,
    FORM_EXACT = 2,   /* Only equal values have equal bytes. */
    FORM_ORDERED = 3, /* Exact, and the bytes sort as the values do. */
    FORM_WEIGHED = 4, /* Exact, and the bytes sort as the values do where their weights differ (weights.h). */
    FORM_BESIDE = 5,  /* Exact in the keys of a constraint, and weighed in the index's order entries (layouts.h). */
} Form;

typedef struct {
    Form form;
    Oid hash_function;
    uint32 fingerprint; /* Identifies the hash function, the weights, or the class of GiST. */
    Encoding encoding;  /* For an exact form; 0 if the type has a kind. Descriptors store it in place of a function. */
} ColumnForm;

typedef enum {
    FORMAT_EMPTY = 1,          /* An index without entries, which no query uses and no writer maintains. */
    FORMAT_PLAIN = 2,          /* The rows of rows.h, and the keys and entries of keys.c. */
    FORMAT_APART = 3,          /* As FORMAT_PLAIN, for a table that may have long values before format 4 too. */
    FORMAT_TERMS = 4,          /* A GIN index with the entries of terms.c. Its columns have the forms of their terms. */
    FORMAT_CELLS = 5,          /* A GiST index with the entries of cells.c. */
    FORMAT_BORROWED_TERMS = 6, /* A GiST index with the entries of terms.c (borrowed_terms.h). */
    FORMAT_LISTS = 7,          /* An hnsw or ivfflat index with the keys of vector_lists.h. */
    /* As FORMAT_PLAIN, for a unique index that has entries even if it is the primary key (adopted_indexes.c). */
    FORMAT_SECONDARY = 9,
    FORMAT_BRIN = 10, /* A BRIN index with the entries of terms.c. The only term of a column is its value. */
    /* As FORMAT_PLAIN, for a unique index that holds the rows even if it isn't the primary key (row_keys.c). */
    FORMAT_ROWS = 11,
} Format;

/* Keys hold no more of a term. */
enum { TERM_BYTES_MAX = 128 };

typedef struct {
    Format format;
    bool is_spread; /* Its keys have buckets (keys.c). */
    ColumnForm columns[INDEX_MAX_KEYS];
} SpaceDescriptor;

/* Types of one kind have the same bytes for equal values. InvalidOid: the type has no exact form. */
Oid key_kind_of(Oid type);
/* Whether PostgreSQL itself implements a collation, so that it is the same on all machines. */
bool collation_is_built_in(Oid collation);

/* The type of the values in a column, without domains. The index's own descriptor has that of its keys. */
Oid index_column_type(Relation index, int position);

/* The form that the catalog gives a column now. */
ColumnForm form_by_catalog(Relation index, const IndexInfo *info, int position);

/* The form of a column in an index that gets a descriptor, and so may have weights or terms. */
ColumnForm form_of_new_index(Relation index, const IndexInfo *info, int position);

/* The collation by which a column in this form sorts its texts, or InvalidOid. */
Oid form_collation(ColumnForm form, Relation index, int position);

/* Whether a column's exact bytes can change with the version of ICU, so that no row may lie under them. */
bool form_folds_by_icu(ColumnForm form);

/* Whether a B-tree's column lacks an order by its type or collation, so that no rebuild would give it one. */
bool column_stays_unordered(Relation index, const IndexInfo *info, int position);

/* Whether a column of a BRIN index has the five strategies of a B-tree, and not only equality, as a bloom class has. */
bool brin_column_is_minmax(Relation index, int position);

/* The form of a column in a BRIN index. One of FORM_NOTHING gets no entries. */
Form brin_column_form(Relation index, int position);

/* The type as which keys hold the terms of a GIN index's column. */
Oid type_of_terms(Relation index, int position);

/* Whether no change of the catalog gives the columns of an operator class another form. */
bool form_is_fixed(Oid class);

/* Whether the column's hash function still exists as it was. */
bool form_has_its_function(ColumnForm form);
