/* Reads and writes local files. Nothing is synced: no server reads the folder of an earlier one. */

#include "files.h"

#include <unistd.h>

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

bool unnamed_file_write(UnnamedFile *file, uint64 offset, const void *data, int length) {
    if (!file->is_open) {
        char *path = psprintf("unnamed.%d", MyProcPid);
        file->descriptor = BasicOpenFile(path, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC);
        if (file->descriptor < 0) return false;
        file->is_open = true;
        unlink(path);
        ReserveExternalFD();
    }
    /* A short write names no cause. */
    errno = ENOSPC;
    return pwrite(file->descriptor, data, length, offset) == length;
}

void unnamed_file_read(const UnnamedFile *file, uint64 offset, void *data, int length) {
    Assert(file->is_open);
    errno = EIO;
    if (pread(file->descriptor, data, length, offset) != length)
        ereport(ERROR, errcode_for_file_access(), errmsg("could not read a temporary file: %m"));
}

void unnamed_file_close(UnnamedFile *file) {
    if (!file->is_open) return;
    file->is_open = false;
    close(file->descriptor);
    ReleaseExternalFD();
}
