/* Small local files, as a whole. A relative path lies in the data folder. */

#pragma once

#include "bytes.h"

/* NO_BYTES if the file is missing, or closed to this user. A zero follows the bytes. */
Bytes file_read(const char *path);

/* Readers see the old file or the new one. */
void file_write(const char *path, Bytes content);

/* It may be there already. */
void folder_make(const char *path);

/* Raises the error in errno. */
pg_noreturn void file_fail(const char *path);
