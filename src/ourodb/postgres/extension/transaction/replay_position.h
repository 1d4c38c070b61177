/* How far a standby cluster has replayed its primary's change log, and the bound ourodb.max_lag on that. */

#pragma once

#include "../base/moments.h"

#include "datatype/timestamp.h"

typedef struct {
    Moment replayed;  /* The primary's timestamp up to which all is replayed. */
    TimestampTz time; /* The same, by the primary's wall clock. */
    Moment received;  /* The end of the newest segment that the replayer has seen. */
} ReplayPosition;

/* Defines the settings. They exist on a primary too, whose ALTER ROLE gives a standby's roles their bounds. */
void replay_position_init(void);

/* Reads the position. Each snapshot that this cluster takes afterwards has all commits up to it. */
ReplayPosition replay_position(void);

/* Whether this session has a bound. */
bool replay_lag_is_bounded(void);

/* Returns the lag in ms if it is beyond this session's ourodb.max_lag, and otherwise 0. */
int64 replay_excessive_lag_ms(void);
/* Raises 57P03 for such a lag, as an ERROR or a FATAL. */
void replay_report_lag(int level, int64 lag_ms);
