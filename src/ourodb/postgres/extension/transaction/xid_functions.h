/* pg_current_xact_id() and its relatives. */

#pragma once

#include "../base/gateway.h"

void xid_functions_init(void);

/* Returns the pg_snapshot of the cluster-wide xids at a closed timestamp, one that the gateway has given out or
 * confirmed.
 */
Datum global_snapshot_datum(Moment moment);
