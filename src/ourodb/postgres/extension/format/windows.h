/* The extents that meet some conditions, and where their keys lie. */

#pragma once

#include "cells.h"

/* Each coordinate of a matching extent lies between that of `least` and that of `most`. */
typedef struct {
    Extent least;
    Extent most;
} Window;

Window window_of_all(const BoxColumn *column);

/* Keeps the extents of those values for which `value OPERATOR argument` may hold. The strategy is of the column's class. */
void window_add_condition(Window *window, const BoxColumn *column, StrategyNumber strategy, Extent argument);

bool window_has(const Window *window, Extent extent);

/* Returns a span with all those entries of a group whose extents lie in a window. It may be empty. */
Span window_span(const Window *window, const BoxColumn *column, Bytes group);

/* The same, but up to the end of a cell of the level's size. */
Span window_span_rounded(const Window *window, const BoxColumn *column, Bytes group);

/* Returns the first key of a group, from the entries with some extent on, that may lie in a window. */
Bytes window_seek(const Window *window, const BoxColumn *column, Bytes group, Extent from);
