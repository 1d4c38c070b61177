/* PostgreSQL comes back to a long value by 32 bits of its TOAST pointer, which are too few for an id. So they are the
 * number of a *handle*, which the transaction keeps.
 */

#pragma once

#include "../base/gateway.h"
#include "../format/rows.h"

typedef struct {
    Oid table;
    RelFileNumber space;
    LongValue value;
    uint32 earlier;    /* The position of the last handle before it whose id has the same hash. */
    Moment moments[2]; /* If another transaction has deleted the value, one of these still has it. */
    uint64 offset;     /* The bytes of the values of all earlier handles. */
} Handle;

void handles_init(void);

/* Gives a parallel worker other numbers than its leader has, so that a pointer which strays between them is refused. */
void handles_begin_at_random(void);

/* Numbers the long values of a row that was just read, so that the use of one tells which may come next. */
void handles_expect(Relation table, Row row, Moment moment);

uint32 handles_count(void);
/* Returns a handle's position in the transaction, from 0. */
uint32 handle_position(uint32 number);

static inline bool handle_exists(uint32 number) { return handle_position(number) < handles_count(); }

/* Returns a handle. An unknown number raises an error. */
Handle handle_at(uint32 number);

void handles_end(void);
