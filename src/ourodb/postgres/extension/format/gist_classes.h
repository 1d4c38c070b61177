/* The operator classes of GiST that stored indexes support. */

#pragma once

#include "column_forms.h"

/* Descriptors store these numbers. */
typedef enum {
    CLASS_UNKNOWN = 0,
    /* These have boxes (boxes.h). */
    CLASS_RANGE = 1,
    CLASS_SHAPE = 2, /* PostgreSQL's point, box, polygon and circle. */
    CLASS_GEOMETRY = 3,
    CLASS_GEOMETRY_ND = 4,
    CLASS_GEOGRAPHY = 5,
    CLASS_CUBE = 6,
    /* These have terms (borrowed_terms.h). */
    CLASS_TRIGRAMS = 16,
    CLASS_TSVECTOR = 17,
    CLASS_HSTORE = 18,
    CLASS_INTARRAY = 19,
    CLASS_LTREE = 20,
} GistClass;

/* The format that suits a GiST index, or FORMAT_EMPTY if none does. */
Format gist_format_of(Relation index);

/* The form of a column in a new index of that format. The fingerprint of a column with boxes or terms is its class. */
ColumnForm gist_form_of(Relation index, const IndexInfo *info, int position);

/* The type of the bounds in a column of ranges or multiranges, if they sort as numbers do. Else InvalidOid. */
Oid gist_bound_type(Relation index, int position);
