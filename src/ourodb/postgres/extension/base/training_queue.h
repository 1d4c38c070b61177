/* The databases whose vector indexes this server has used since the trainer last looked at them. */

#pragma once

#include "postgres.h"

#include "nodes/pg_list.h"
#include "storage/relfilelocator.h"

/* Whether this process is a trainer, whose own use of an index doesn't count. */
extern bool is_trainer;

void training_queue_init(void);

/* Queues the current database when the transaction ends. */
void training_queue_note_use(void);

/* Queues a database if there is room, and starts the launcher unless it runs. It raises no error. */
void training_queue_add(Oid database);

/* Empties the queue, and returns its databases. */
List *training_queue_take(void);

/* Counts an attempt to rebuild or drop an index, and returns the number of earlier ones. Only the trainer may call it. */
uint32 training_queue_count_attempt(RelFileLocator index);

/* The launcher calls this as it exits. Another one starts if the queue isn't empty. */
void training_queue_forget_launcher(int code, Datum argument);
