/* Brings the notifications of a commit to the listeners of the other servers. */

#pragma once

#include "postgres.h"

#include "nodes/nodes.h"

void notifications_init(void);

/* After each utility statement. */
void notifications_note_statement(Node *statement);

PGDLLEXPORT void ourodb_notifier(Datum argument);
