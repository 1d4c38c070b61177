/* What the keys of an index have of each column. An index keeps the forms of its birth (descriptors.h). */

#pragma once

#include "postgres.h"

#include "nodes/execnodes.h"

/* In each form, equal values have equal bytes. Births store these numbers. */
typedef enum {
    FORM_NOTHING = 0,
    FORM_HASH = 1,
    FORM_EXACT = 2,   /* Only equal values have equal bytes. */
    FORM_ORDERED = 3, /* And the bytes sort as the values do. */
} Form;

typedef struct {
    Form form;
    Oid hash_function;
    uint32 fingerprint; /* Of that function. */
} ColumnForm;

/* The form that the catalog gives a column now. */
ColumnForm form_by_catalog(Relation index, const IndexInfo *info, int position);

/* Whether no change of the catalog gives the columns of an operator class another form. */
bool form_is_fixed(Oid class);

/* Whether the column's hash function still exists as it was. */
bool form_has_its_function(ColumnForm form);
