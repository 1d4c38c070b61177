/* The xmin and xmax that SQL sees, and the id that a commit stores. */

#pragma once

void xmins_init(void);

/* Takes a global id if the transaction has written a marked table, and gives its rows the id that it then has. */
void xmins_before_commit(void);
