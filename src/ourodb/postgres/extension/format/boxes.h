/* The bounding boxes of the values in a GiST index. */

#pragma once

#include "gist_classes.h"

enum { AXES_MAX = 3 };

/* Entries store the first sides of this. Ranges and networks have extents instead (extents.h). */
typedef struct {
    struct {
        float low;
        float high;
    } sides[AXES_MAX];
} Box;

/* The column whose boxes an index has. */
typedef struct BoxColumn {
    int position;
    GistClass class;
    int axes;
    int bits;       /* The width of a coordinate in the grid of cells.h. */
    Oid type;       /* The type of the operator class. */
    Oid bound_type; /* Of ranges, the type of their bounds. InvalidOid if these have no coordinates. */
    FmgrInfo compress;
    FmgrInfo consistent;
    FmgrInfo distance;
    StrategyNumber equalities[INDEX_MAX_KEYS]; /* For each hashed column of the index, the strategy of its `=`. */
} BoxColumn;

BoxColumn *box_column_of(Relation index, const SpaceDescriptor *descriptor);

static inline int box_bytes(const BoxColumn *column) {
    return 2 * (class_has_extents(column->class) ? column->bits / 8 : column->axes * (int)sizeof(float));
}

/* False for ranges that all have one extent. */
static inline bool box_column_narrows(const BoxColumn *column) {
    return !class_has_extents(column->class) || OidIsValid(column->bound_type);
}

/* Gives a value's box. False if the value is empty. */
bool box_of_value(BoxColumn *column, Datum value, Box *box);

/* Sets one side of a box to the nearest floats that enclose two numbers. */
void box_set_side(Box *box, int axis, double low, double high);

/* Whether a value within a box may meet a condition. */
bool box_is_consistent(BoxColumn *column, const Box *box, const ScanKeyData *condition);

/* Whether box_least_distance knows an ordering operator. */
bool box_has_distance(const BoxColumn *column, StrategyNumber strategy);

/* A lower bound for the distance of the values within a box. */
double box_least_distance(BoxColumn *column, const Box *box, const ScanKeyData *order);
