/* The xmin that SQL sees and that a commit stores. */

#pragma once

void xmins_init(void);

/* From now on, a read of an own row's xmin takes a global id in this session. */
void xmins_expect_comparisons(void);

/* Gives the transaction's rows their final xmin. After that, row_is_own may not know them. */
void xmins_before_commit(void);
