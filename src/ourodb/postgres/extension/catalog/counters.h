/* Takes the numbers of sequences from their leaders (kv/replica/counters.py). */

#pragma once

#include "../base/bytes.h"

#include "utils/relcache.h"

/* A sequence's state, as its page has it. */
typedef struct {
    int64 last_value;
    bool is_called;
} SequenceValue;

typedef struct {
    int64 number;
    bool is_past_end; /* The number is then the sequence's end. */
    bool was_cached;  /* It comes from an earlier block of a sequence with CACHE, so the sequence hasn't moved. */
    int64 last_value; /* Otherwise the sequence has moved to this value. */
} NextNumber;

NextNumber counter_take(Relation sequence);

SequenceValue counter_read(Relation sequence);
/* Reads a sequence of another database. */
SequenceValue counter_read_in(Oid database, RelFileNumber storage);

/* The value of a sequence's key in the store. */
Bytes counter_encode(SequenceValue value);

/* Drops the numbers that this backend has taken of one sequence. */
void counter_forget(Oid sequence);
/* Drops those of all sequences with CACHE, for DISCARD SEQUENCES. */
void counters_discard(void);

/* Gives back what a client's statement hasn't used. */
void counters_end_statement(void);
