/* Other extensions run unchanged, unless they reach for the pages of a stored relation. */

#pragma once

#include "postgres.h"

void extensions_init(void);
