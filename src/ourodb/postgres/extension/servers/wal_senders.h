/* pg_stat_replication, over all servers. */

#pragma once

void wal_senders_init(void);
