/* The hook of all statements that have no plan. */

#pragma once

void utility_init(void);
