/* Small local files as a whole, and files without a name. A relative path lies in the data folder. */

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

/* Its blocks go when it is closed. It starts as zeros, opens with its first write, and doesn't count towards temp_file_limit. */
typedef struct {
    bool is_open;
    int descriptor;
} UnnamedFile;

/* False: errno has the cause. */
bool unnamed_file_write(UnnamedFile *file, uint64 offset, const void *data, int length);
void unnamed_file_read(const UnnamedFile *file, uint64 offset, void *data, int length);
void unnamed_file_close(UnnamedFile *file);
