/* Rows that get another primary key, or go to another partition. */

#pragma once

#include "../format/rows.h"

typedef enum { ROW_WAS_DELETED, ROW_CHANGED_KEY, ROW_CHANGED_PARTITION } Departure;

/* Takes a row's newest version from its key. `next` is the buffer's new version, for ROW_CHANGED_KEY. */
void move_away(Relation table, Row row, Departure departure, Row next, CommandId command);

/* What another transaction has done to a row. A lock has found `stored` under its key, which is no version of it. */
Departure move_departure_of(Relation table, Row row, Bytes stored);

/* The key that this transaction's commands before `command` have given a row. */
Bytes move_follow(Row row, CommandId command);

/* For a row that this transaction has changed: the write of its newest version, or the one that took it from the table. */
const struct Write *move_last_write(Row row);

/* Raises PostgreSQL's error for a chain of updates that leads to another partition. */
pg_noreturn void move_refuse_to_follow(void);
