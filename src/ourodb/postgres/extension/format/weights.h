/* The *weights* of a text are the first level of its sort key in a locale: its letters, without case and accents.
 *
 * Texts with different weights sort as these do. The further levels aren't kept, since glibc's contradict its own
 * comparison for some texts with punctuation.
 */

#pragma once

#include "../base/bytes.h"

enum { WEIGHT_BYTES_MAX = 256 };

/* Defines ourodb.icu_order. */
void weights_init(void);

/* Whether a new index gets weights for a collation that isn't built in. */
bool weights_are_wanted(Oid collation);

/* Whether weights come from the machine's ICU, and so change with it. The cluster stores the locales of libc. */
bool weights_are_of_machine(Oid collation);

/* Returns a text's weights, none of whose bytes is 00. */
Bytes weights_of(Bytes text, Oid collation);

/* Servers with the same fingerprint give the same weights. It is never 0. */
uint32 weights_fingerprint(Oid collation);
