/* On a standby cluster, PostgreSQL's functions answer as they do during recovery. */

#pragma once

void recovery_functions_init(void);
