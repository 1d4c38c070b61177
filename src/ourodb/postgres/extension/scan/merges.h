/* Reads a spread space in the order of its values. */

#pragma once

#include "../transaction/transaction.h"

/* Like transaction_scan, for a span of search keys (keys.c). The pairs have search keys too. */
int merged_scan(ReadView view, Span *span, bool is_backward, int count_max, Pair **pairs);
