/* The operator classes of GiST that stored indexes support. */

#pragma once

#include "column_forms.h"

/* Descriptors store these numbers. */
typedef enum {
    CLASS_UNKNOWN = 0,
    /* These have boxes (boxes.h). */
    CLASS_RANGE_BY_START = 1, /* Ranges as 0.5.0 stored them: they sort by their starts alone. */
    CLASS_SHAPE = 2,          /* PostgreSQL's point, box, polygon and circle. */
    CLASS_GEOMETRY = 3,
    CLASS_GEOMETRY_ND = 4,
    CLASS_GEOGRAPHY = 5,
    CLASS_CUBE = 6,
    CLASS_RANGE = 7,
    CLASS_NETWORK = 8,
    /* These have terms (borrowed_terms.h). */
    CLASS_TRIGRAMS = 16,
    CLASS_TSVECTOR = 17,
    CLASS_HSTORE = 18,
    CLASS_INTARRAY = 19,
    CLASS_LTREE = 20,
} GistClass;

static inline bool class_has_extents(GistClass class) {
    return class == CLASS_RANGE_BY_START || class == CLASS_RANGE || class == CLASS_NETWORK;
}

/* The format that suits a GiST or SP-GiST index, or FORMAT_EMPTY if none does. */
Format gist_format_of(Relation index);

/* The form of a column in a new index of that format. The fingerprint of a column with boxes or terms is its class. */
ColumnForm gist_form_of(Relation index, const IndexInfo *info, int position);

/* The type of the bounds in a column of ranges or multiranges, if a class has coordinates for them. Else InvalidOid. */
Oid gist_bound_type(Relation index, int position, GistClass class);

/* The width of those coordinates, or 0. */
int gist_bound_bits(Oid type, GistClass class);
