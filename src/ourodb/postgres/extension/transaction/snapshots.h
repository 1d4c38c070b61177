/* PostgreSQL's snapshots as clients see them: they agree with the moment by which the rows are read. */

#pragma once

#include "postgres.h"

#include "../base/gateway.h"

#include "fmgr.h"
#include "utils/relcache.h"
#include "utils/snapshot.h"

void snapshots_init(void);

/* Lets a snapshot see these committed transactions. Their ids, and those of their savepoints, precede `end`. */
void snapshot_reveal(Snapshot snapshot, List *xids, TransactionId end, MemoryContext memory);

/* Makes the transaction read at an exported snapshot's timestamp, after SET TRANSACTION SNAPSHOT has checked the name.
 */
void snapshot_import_moment(const char *name);

/* Imports another server's snapshot. For any other it returns false, and leaves the name that PostgreSQL knows. */
bool snapshot_import_foreign(char **name);
/* The time up to which the local catalogs show commits under another server's snapshot; else MOMENT_NEW. */
Moment snapshot_foreign_import_time(void);
/* Raises 40001 for a catalog that has changed between a snapshot's export and its import. */
pg_noreturn void snapshot_report_change(const char *catalog);

/* Whether the transaction has run SET TRANSACTION SNAPSHOT. */
bool snapshot_is_imported(void);

/* Whether the transaction has imported a snapshot from before an index. CONCURRENTLY may not have waited for it. */
bool snapshot_is_imported_before(Relation index);

/* snapshot_set_moment gives a new transaction the snapshot timestamp of a replication slot, which another server may
 * have made. snapshot_check_settable raises an error if the transaction can't take one.
 */
void snapshot_check_settable(void);
void snapshot_set_moment(Moment moment);
