/* Reads and writes small local files. Nothing is synced: no server reads the folder of an earlier one. */

#include "files.h"

#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "storage/fd.h"

void file_fail(const char *path) {
    ereport(ERROR, errcode_for_file_access(), errmsg("could not use \"%s\": %m", path));
}

Bytes file_read(const char *path) {
    FILE *file = AllocateFile(path, "r");
    if (!file && (errno == ENOENT || errno == ENOTDIR || errno == EACCES)) return NO_BYTES;
    if (!file) file_fail(path);
    StringInfo content = makeStringInfo();
    char block[BLCKSZ];
    for (size_t size; (size = fread(block, 1, sizeof block, file));) appendBinaryStringInfo(content, block, size);
    if (ferror(file)) file_fail(path);
    FreeFile(file);
    return (Bytes){content->data, content->len};
}

void file_write(const char *path, Bytes content) {
    char *unfinished = psprintf("%s.%d", path, MyProcPid);
    FILE *file = AllocateFile(unfinished, "w");
    if (!file || fwrite(content.data, 1, content.length, file) != (size_t)content.length) file_fail(path);
    if (FreeFile(file) != 0 || rename(unfinished, path) != 0) file_fail(path);
}

void folder_make(const char *path) {
    if (MakePGDirectory(path) != 0 && errno != EEXIST) file_fail(path);
}
