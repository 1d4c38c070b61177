/* Which stored format an index gets, by its method and its operator classes. */

#pragma once

#include "column_forms.h"

/* The format of an index without a descriptor. */
Format index_first_format(Relation index);

/* The format that a build gives an index. */
Format index_newest_format(Relation index);

/* Whether this release can read an index that is stored in a format. */
bool index_can_have_format(Relation index, Format format);
