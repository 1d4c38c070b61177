/* Maps segments of a temporary file, and keeps few of their pages resident. */

#include "spill.h"

#include <sys/mman.h>
#include <unistd.h>

#include "bounds.h"
#include "files.h"

#include "nodes/pg_list.h"
#include "storage/fd.h"
#include "utils/guc.h"
#include "utils/memutils.h"

enum { PAGE_BYTES_MAX = 64 << 10, GROWTH_BYTES_MAX = 32 << 20, LOOK_BYTES = 1 << 20, DOUBLINGS_MAX = 7 };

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
    Size touched_bytes; /* Since the last look. */
    int looks;          /* Since the last release. */
    int doublings;
    int64 resident_bytes; /* After it. */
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
    spill.file_bytes += bytes;
    spill.room = (Segment){start, bytes};
    MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
    spill.segments = lappend(spill.segments, memcpy(palloc_object(Segment), &spill.room, sizeof(Segment)));
    MemoryContextSwitchTo(caller);
}

void *spill_allocate(Size bytes) {
    bytes = MAXALIGN(Max(bytes, 1));
    if (bytes > spill.room.bytes) add_segment(TYPEALIGN(PAGE_BYTES_MAX, Max(bytes, SPILL_SEGMENT_BYTES)));
    spill_touch(bytes);
    spill.room = (Segment){spill.room.start + bytes, spill.room.bytes - bytes};
    return spill.room.start - bytes;
}

/* It raises nothing, since a rollback comes here too. */
static int64 resident_bytes(void) {
    FILE *numbers = fopen("/proc/self/statm", "re");
    if (!numbers) return 0;
    long pages;
    if (fscanf(numbers, "%*d %ld", &pages) != 1) pages = 0;
    fclose(numbers);
    return pages * sysconf(_SC_PAGESIZE);
}

void spill_touch(Size bytes) {
    if (!spill.segments || (spill.touched_bytes += bytes) < (Size)LOOK_BYTES << spill.doublings) return;
    spill.touched_bytes = 0;
    spill.looks++;
    if (resident_bytes() < spill.resident_bytes + GROWTH_BYTES_MAX) return;
    /* Keys in no order need the same pages again at once. */
    spill.doublings = spill.looks == 1 ? Min(spill.doublings + 1, DOUBLINGS_MAX) : 0;
    foreach_ptr(Segment, segment, spill.segments) madvise(segment->start, segment->bytes, MADV_DONTNEED);
    spill.resident_bytes = resident_bytes();
    spill.looks = 0;
}

void spill_end(void) {
    if (!is_spilling) return;
    foreach_ptr(Segment, segment, spill.segments) munmap(segment->start, segment->bytes);
    unnamed_file_close(&spill.file);
    memset(&spill, 0, sizeof spill);
    is_spilling = false;
}
