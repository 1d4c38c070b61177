/* The tables whose xmin is read. Their writers take global ids. */

#pragma once

#include "../base/gateway.h"

typedef struct {
    Moment since;        /* Each commit after this time has given the table's rows a global id. */
    TransactionId floor; /* The xmin of rows from before the cluster's first global id. */
} XminMark;

void xmin_marks_init(void);

/* Returns a table's mark, and makes it if there is none. A standby cluster can't, and raises 0A000. */
XminMark xmin_mark_of(Oid table);

/* Begins a commit, which a new mark in this database then waits for. False: the database has no marks. */
bool xmin_marks_begin_commit(void);

/* Whether a table's writers must take global ids. Rarely it is true of another table too. */
bool xmin_marks_cover(Oid table);

/* A new table may replace a marked one, so its rows must not seem older than that table's. */
void xmin_marks_before_new_table(void);
