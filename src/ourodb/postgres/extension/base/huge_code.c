/* Moves the code of the server's program to huge pages, which all backends inherit.
 *
 * A backend that wakes has to translate each page's address anew, and it wakes twice for a read. A new backend also takes
 * a fault for each part of the program's file. The constants beside the code share its pages, and so become executable.
 *
 * Source: Linux, admin-guide/mm/transhuge.rst.
 */

#include "postgres.h"

#include "huge_code.h"

#include <link.h>
#include <sys/mman.h>
#include <unistd.h>

#include "bounds.h"

#include "miscadmin.h"
#include "storage/pg_shmem.h"

enum { SMALL_PAGE_BYTES = 4 << 10 };

/* Then one write has brought all of it. */
static bool becomes_huge(char *page) {
    unsigned char is_resident = 0;
    if (madvise(page, HUGE_PAGE_BYTES, MADV_HUGEPAGE) != 0) return false;
    *(volatile char *)page = 1;
    return mincore(page + HUGE_PAGE_BYTES - SMALL_PAGE_BYTES, SMALL_PAGE_BYTES, &is_resident) == 0 && is_resident & 1;
}

/* The copy takes the original's place in one step. */
static void move_page(char *original) {
    char *room = mmap(NULL, 2 * HUGE_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (room == MAP_FAILED) return;
    char *copy = (char *)TYPEALIGN(HUGE_PAGE_BYTES, room);
    if (becomes_huge(copy)) {
        memcpy(copy, original, HUGE_PAGE_BYTES);
        __builtin___clear_cache(copy, copy + HUGE_PAGE_BYTES);
        if (mprotect(copy, HUGE_PAGE_BYTES, PROT_READ | PROT_EXEC) == 0)
            mremap(copy, HUGE_PAGE_BYTES, HUGE_PAGE_BYTES, MREMAP_MAYMOVE | MREMAP_FIXED, original);
    }
    munmap(room, 2 * HUGE_PAGE_BYTES);
}

/* Whether a page has some code, and only segments that never change, without a gap. They ascend. */
static bool may_move(const struct dl_phdr_info *program, uintptr_t page) {
    uintptr_t reached = page;
    bool has_code = false;
    for (const ElfW(Phdr) *each = program->dlpi_phdr; each < program->dlpi_phdr + program->dlpi_phnum; each++) {
        uintptr_t start = TYPEALIGN_DOWN(SMALL_PAGE_BYTES, program->dlpi_addr + each->p_vaddr);
        uintptr_t end = TYPEALIGN(SMALL_PAGE_BYTES, program->dlpi_addr + each->p_vaddr + each->p_memsz);
        if (each->p_type != PT_LOAD || end <= page || start >= page + HUGE_PAGE_BYTES) continue;
        if (start > reached || each->p_flags & PF_W || !(each->p_flags & PF_R)) return false;
        has_code |= (each->p_flags & PF_X) != 0;
        reached = end;
    }
    return has_code && reached >= page + HUGE_PAGE_BYTES;
}

/* The program comes first among the loaded objects. */
static int move_program(struct dl_phdr_info *program, size_t size, void *argument) {
    for (const ElfW(Phdr) *each = program->dlpi_phdr; each < program->dlpi_phdr + program->dlpi_phnum; each++) {
        if (each->p_type != PT_LOAD || !(each->p_flags & PF_X)) continue;
        uintptr_t start = program->dlpi_addr + each->p_vaddr;
        for (uintptr_t page = TYPEALIGN_DOWN(HUGE_PAGE_BYTES, start); page < start + each->p_memsz;
             page += HUGE_PAGE_BYTES) {
            if (may_move(program, page)) move_page((char *)page);
        }
    }
    return true;
}

void huge_code_init(void) {
    if (IsPostmasterEnvironment && huge_pages != HUGE_PAGES_OFF && getpagesize() == SMALL_PAGE_BYTES)
        dl_iterate_phdr(move_program, NULL);
}
