/* Each backend's oldest moment in use, which does for the history what a backend's xmin does for VACUUM.
 *
 * The node asks for the oldest of all, and has the cluster keep the history back to it (postgres/snapshot_holder.py).
 */

#pragma once

#include "postgres.h"

#include "storage/procnumber.h"

void oldest_moments_init(void);

/* Notes that the transaction may read as of a moment, for as long as it has a snapshot or a transaction id. */
void oldest_moment_note(uint64 moment);

/* Notes that the transaction may read as of a moment until it ends. */
void oldest_moment_pin(uint64 moment);

/* Keeps a moment for other sessions until the next call or the backend's exit. 0 keeps none. */
void oldest_moment_export(uint64 moment);

/* Between two statements: forgets the moments of a transaction at READ COMMITTED that has only read. */
void oldest_moment_release_unused(void);

/* Returns a backend's oldest moment, or 0 if it has none. */
uint64 oldest_moment_of(ProcNumber backend);
