/* huge_pages.py says what this is for.
 *
 * Python cuts its small objects from arenas, which it maps one by one. An arena is half a huge page, so this allocator
 * maps two at a time, and keeps the second for the next call. Python unmaps an arena that it no longer needs, as ever.
 */

#include "native.h"

#include <stdatomic.h>
#include <sys/mman.h>

#ifdef MADV_HUGEPAGE

#ifndef MADV_COLD
#define MADV_COLD 20 /* Linux 5.4; an older kernel refuses it. */
#endif

enum { ARENA_BYTES = 1 << 20, HUGE_PAGE_BYTES = 2 * ARENA_BYTES };

/* Python's own allocator, which maps and unmaps. It also gets the stacks of frames, which have other sizes. */
static PyObjectArenaAllocator plain;

/* An arena that is mapped and unused, or NULL. */
static _Atomic(void *) spare;

static void *allocate(void *context, size_t size) {
    if (size != ARENA_BYTES) return plain.alloc(plain.ctx, size);
    void *arena = atomic_exchange(&spare, NULL);
    if (arena) return arena;
    /* A huge page begins at a multiple of its size, and twice that size has room for one. */
    char *mapped = mmap(NULL, 2 * HUGE_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (mapped == MAP_FAILED) return plain.alloc(plain.ctx, size);
    size_t before = -(uintptr_t)mapped % HUGE_PAGE_BYTES;
    char *page = mapped + before;
    if (before) munmap(mapped, before);
    munmap(page + HUGE_PAGE_BYTES, HUGE_PAGE_BYTES - before);
    madvise(page, HUGE_PAGE_BYTES, MADV_HUGEPAGE);
    void *other = atomic_exchange(&spare, page + ARENA_BYTES);
    if (other) munmap(other, ARENA_BYTES);
    return page;
}

/* Unmapping an arena breaks up its huge page. So one is kept, for a heap that shrinks and grows again and again. */
static void release(void *context, void *address, size_t size) {
    void *none = NULL;
    if (size == ARENA_BYTES && atomic_compare_exchange_strong(&spare, &none, address)) return;
    /* This splits the huge page now. Else the kernel keeps all of it while the other arena lives, until memory is short. */
    if (size == ARENA_BYTES) madvise(address, size, MADV_COLD);
    plain.free(plain.ctx, address, size);
}

#endif

static PyObject *use_huge_pages(PyObject *module, PyObject *no_arguments) {
#ifdef MADV_HUGEPAGE
    if (!plain.alloc) {
        PyObjectArenaAllocator huge = {NULL, allocate, release};
        PyObject_GetArenaAllocator(&plain);
        PyObject_SetArenaAllocator(&huge);
    }
#endif
    Py_RETURN_NONE;
}

static PyMethodDef functions[] = {{"use_huge_pages", use_huge_pages, METH_NOARGS, NULL}, {NULL}};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.cli.huge_pages", NULL, -1, functions};

PyMODINIT_FUNC PyInit_huge_pages(void) { return PyModule_Create(&definition); }
