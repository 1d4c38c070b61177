/* free_lists.py says what this is for.
 *
 * Each block is malloc's, so any thread may free or resize it. Python calls this allocator also without the GIL, so only
 * one thread uses the lists.
 *
 * Source: Python's C API, "Customize Memory Allocators"; malloc_usable_size(3).
 */

#include "native.h"

#include <malloc.h>
#include <pthread.h>

enum { STEP_BYTES = 64, STEPS_MIN = 9, STEPS_MAX = 32, BLOCKS_MAX = 64 };

/* glibc gives so much beyond a multiple of 16 for nothing. */
enum { SLACK_BYTES = 8 };

/* Each block begins with the address of the next. */
typedef struct {
    void *first;
    size_t count;
} List;

/* By the steps for which their blocks have room. */
static List lists[STEPS_MAX + 1];

static PyMemAllocatorEx plain;
static pthread_t owner;

static List *list_for(size_t steps) {
    return STEPS_MIN <= steps && steps <= STEPS_MAX && pthread_equal(pthread_self(), owner) ? &lists[steps] : NULL;
}

static void *allocate(void *context, size_t size) {
    size_t steps = (size + STEP_BYTES - SLACK_BYTES - 1) / STEP_BYTES;
    List *list = list_for(steps);
    if (!list) return plain.malloc(context, size);
    void *block = list->first;
    if (!block) return plain.malloc(context, steps * STEP_BYTES + SLACK_BYTES);
    list->first = *(void **)block;
    list->count--;
    return block;
}

static void release(void *context, void *block) {
    List *list = block ? list_for((malloc_usable_size(block) - SLACK_BYTES) / STEP_BYTES) : NULL;
    if (list && list->count < BLOCKS_MAX) {
        *(void **)block = list->first;
        *list = (List){block, list->count + 1};
    } else {
        plain.free(context, block);
    }
}

static PyObject *use_free_lists(PyObject *module, PyObject *no_arguments) {
    if (plain.malloc) Py_RETURN_NONE;
    PyMem_GetAllocator(PYMEM_DOMAIN_RAW, &plain);
    owner = pthread_self();
    /* Python's debug hooks and tracemalloc have a context. They have to see each call, and may shift the addresses. */
    if (!plain.ctx) PyMem_SetAllocator(PYMEM_DOMAIN_RAW, &(PyMemAllocatorEx){NULL, allocate, plain.calloc, plain.realloc, release});
    Py_RETURN_NONE;
}

static PyMethodDef functions[] = {{"use_free_lists", use_free_lists, METH_NOARGS, NULL}, {NULL}};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.cli.free_lists", NULL, -1, functions};

PyMODINIT_FUNC PyInit_free_lists(void) { return PyModule_Create(&definition); }
