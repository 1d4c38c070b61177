/* Fetches a long value when PostgreSQL first needs its bytes. */

#pragma once

#include "../format/rows.h"

void long_reads_init(void);

void long_reads_end(void);
