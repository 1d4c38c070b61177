/* Refuses queries that order rows by xmin. */

#pragma once

void xmin_order_init(void);
