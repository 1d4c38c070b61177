/* Fetches a long value when PostgreSQL first needs its bytes. */

#pragma once

#include "../format/rows.h"

void long_reads_init(void);

/* Like relation_fetch_toast_slice. */
void long_read_slice(Relation table, Oid number, int32 bytes, int32 offset, int32 length, struct varlena *result);

void long_reads_end(void);
