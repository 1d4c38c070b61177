/* Maps segments of a temporary file. */

#include "spill.h"

#include <sys/mman.h>

#include "files.h"

#include "nodes/pg_list.h"
#include "storage/fd.h"
#include "utils/guc.h"
#include "utils/memutils.h"

enum { PAGE_BYTES_MAX = 64 << 10 };

typedef struct {
    char *start;
    Size bytes;
} Segment;

bool is_spilling;

static struct {
    UnnamedFile file;
    uint64 file_bytes;
    List *segments;
    Segment room;
} spill;

/* The file gets its blocks first, since a fault on a full disk would be a crash. */
static void add_segment(Size bytes) {
    if (temp_file_limit >= 0 && spill.file_bytes + bytes > temp_file_limit * UINT64CONST(1024))
        ereport(ERROR, errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
                errmsg("temporary file size exceeds \"temp_file_limit\" (%dkB)", temp_file_limit));
    bool has_blocks = unnamed_file_write(&spill.file, spill.file_bytes, "", 1) &&
                      (errno = posix_fallocate(spill.file.descriptor, spill.file_bytes, bytes)) == 0;
    void *start = has_blocks
                      ? mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, spill.file.descriptor, spill.file_bytes)
                      : MAP_FAILED;
    if (start == MAP_FAILED) file_fail("the temporary file of a large transaction");
    /* Once the file has outgrown the page cache, a key in random order must read back one page, and not its neighbours too. */
    madvise(start, bytes, MADV_RANDOM);
    spill.file_bytes += bytes;
    spill.room = (Segment){start, bytes};
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    spill.segments = lappend(spill.segments, memcpy(palloc_object(Segment), &spill.room, sizeof(Segment)));
    MemoryContextSwitchTo(caller);
}

static void take_room(Size bytes) {
    if (bytes > spill.room.bytes) add_segment(TYPEALIGN(PAGE_BYTES_MAX, Max(bytes, SPILL_SEGMENT_BYTES)));
    spill.room.bytes -= bytes;
}

void *spill_allocate(Size bytes) {
    bytes = MAXALIGN(Max(bytes, 1));
    take_room(bytes);
    spill.room.start += bytes;
    return spill.room.start - bytes;
}

void *spill_allocate_page(Size bytes) {
    take_room(bytes);
    return spill.room.start + spill.room.bytes;
}

void spill_end(void) {
    if (!is_spilling) return;
    foreach_ptr(Segment, segment, spill.segments) munmap(segment->start, segment->bytes);
    unnamed_file_close(&spill.file);
    memset(&spill, 0, sizeof spill);
    is_spilling = false;
}
