/* The keys of a GiST index on boxes. cells.c describes their format. */

#pragma once

#include "extents.h"
#include "layouts.h"

enum { CORNER_BYTES_MAX = 21, CELL_DEPTH_MAX = 8 * CORNER_BYTES_MAX };

/* The levels from LEVEL_POINTS on have ever larger boxes. The last three have no cells. */
enum { LEVEL_POINTS = 16, LEVEL_OUTSIDE = 64, LEVEL_EMPTY, LEVEL_NULL };

/* A part of the grid, which has been halved `depth` times, along each axis in turn. All zeros are the whole grid. */
typedef struct {
    int depth;
    uint64 low[AXES_MAX];
    uint8 corner[CORNER_BYTES_MAX]; /* The bits of `low` in Z-order. */
} Cell;

static inline uint64 low_bits(int count) { return count >= 64 ? PG_UINT64_MAX : (UINT64CONST(1) << count) - 1; }

/* Whether an index is that of a constraint which compares extents by &&. */
static inline bool cells_forbid_overlaps(const IndexLayout *layout) {
    return layout->boxes && class_has_extents(layout->boxes->class) && layout->info->ii_ExclusionStrats &&
           layout->info->ii_ExclusionStrats[layout->boxes->position] == RTOverlapStrategyNumber;
}

/* The space and the hashed columns, with which the entries of these values begin. */
Bytes cells_prefix(IndexLayout *layout, const Datum *values, const bool *nulls);

Pair cells_entry(IndexLayout *layout, const Datum *values, const bool *nulls, Bytes row_key);

/* An entry's key up to and including its level. The entries that share it are a *group*. */
Bytes cells_group_of(const IndexLayout *layout, Bytes key);

static inline int cells_level_of(Bytes group) { return (uint8)group.data[group.length - 1]; }

/* Returns a key that begins like a group up to the hashed column at `offset`, and whose hash there lies a share of the way
 * from the group's to a later bound.
 */
Bytes cells_key_towards(Bytes group, int offset, Bytes bound, double share);

/* The first of some hashed columns. */
Bytes cells_first_column(Bytes columns);

/* The longest side of the boxes or extents in a level. */
uint128 cells_longest_side(int level);

Box cells_box_of(const IndexLayout *layout, Pair entry);
Extent cells_extent_of(const IndexLayout *layout, Pair entry);

Cell cell_half(const BoxColumn *column, const Cell *cell, bool is_upper);

/* The cell of some depth that holds an entry of a group. */
Cell cell_around(const BoxColumn *column, Bytes group, Bytes key, int depth);

/* The depth of the smallest cell that holds both a cell and an entry of a group. */
int cell_common_depth(const Cell *cell, Bytes group, Bytes key);

/* Whether the halves of a cell would have about the same box as the cell. */
bool cell_is_finest(const BoxColumn *column, const Cell *cell, int level);

/* A box around all boxes of a level whose corners lie in a cell. */
Box cell_box(const BoxColumn *column, const Cell *cell, int level);

/* The keys of a group's entries in a cell. Each span ends with the very key with which the next cell's begins. */
Span cell_span(const Cell *cell, Bytes group);
