/* The bounding boxes of the values in a GiST index. */

#pragma once

#include "gist_classes.h"

enum { AXES_MAX = 3 };

/* The integers from `first` to `last`. Ranges that overlap have extents that intersect. */
typedef struct {
    int64 first;
    int64 last;
} Extent;

/* A range has an extent, and any other value has sides. Entries store the first bytes of this. */
typedef union {
    Extent extent;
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
    int bits; /* The width of a coordinate in the grid of cells.h. */
    Oid type; /* The type of the operator class. */
    Oid bound_type;
    FmgrInfo compress;
    FmgrInfo consistent;
    FmgrInfo distance;
    StrategyNumber equalities[INDEX_MAX_KEYS]; /* For each hashed column of the index, the strategy of its `=`. */
} BoxColumn;

BoxColumn *box_column_of(Relation index, const SpaceDescriptor *descriptor);

static inline int box_bytes(const BoxColumn *column) {
    return column->class == CLASS_RANGE ? sizeof(Extent) : column->axes * 2 * sizeof(float);
}

/* Gives a value's box. False if the value is empty. */
bool box_of_value(BoxColumn *column, Datum value, Box *box);

/* Gives the extent of a value of the type anyrange, anymultirange or anyelement. False if the value is empty. */
bool extent_of_value(const BoxColumn *column, Oid type, Datum value, Extent *extent);

/* Sets one side of a box to the nearest floats that enclose two numbers. */
void box_set_side(Box *box, int axis, double low, double high);

/* Whether a value within a box with sides may meet a condition. */
bool box_is_consistent(BoxColumn *column, const Box *box, const ScanKeyData *condition);

/* Whether box_least_distance knows an ordering operator. */
bool box_has_distance(const BoxColumn *column, StrategyNumber strategy);

/* A lower bound for the distance of the values within a box. */
double box_least_distance(BoxColumn *column, const Box *box, const ScanKeyData *order);
