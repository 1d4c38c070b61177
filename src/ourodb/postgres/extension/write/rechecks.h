/* The second check of a deferrable constraint, which PostgreSQL runs as a trigger for each row that had a conflict. */

#pragma once

#include "../format/layouts.h"

/* Wraps that trigger. Takes claims_settle, which lies in a higher layer. */
void rechecks_init(bool (*settle)(void));

/* Whether a row's recheck may join PostgreSQL's queue behind the events of later rows. */
bool recheck_may_come_late(Relation table);

/* Queues the recheck of the row that the write with this number has made. A statement must be collecting its AFTER
 * triggers.
 */
void recheck_queue(Relation table, Relation index, Row row, uint32 number);

/* Whether the transaction has queued any. */
bool rechecks_are_late(void);

/* After a row's foreign key has failed: raises the error of an earlier row's recheck, if PostgreSQL had met that first. */
void rechecks_report_earlier(Relation table, Row row);

void rechecks_note_set_constraints(void);
