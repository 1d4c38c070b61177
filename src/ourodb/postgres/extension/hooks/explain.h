/* What EXPLAIN ANALYZE says of the store. */

#pragma once

void explain_init(void);
