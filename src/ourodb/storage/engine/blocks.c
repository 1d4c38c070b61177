/* The loop over the entries of a data file's blocks. blocks.py documents it, and block_format.py the bytes. */

#include "native.h"

enum { DELETION = 0, VALUE = 1, TRAILER_BYTES = 8 };

typedef struct {
    BlockPairs shown;
    PyObject *blocks, *block; /* NULL once it has ended */
    PyObject *start;          /* NULL once a key has reached it */
    PyObject *end;
    int with_deletions;
    const uint8_t *at, *entries_end;
    uint8_t *key; /* with its trailer */
    Py_ssize_t key_size, key_room;
    Py_ssize_t common; /* how many first bytes the key has in common with `end` */
} Reader;

static int malformed(void) { return PyErr_SetString(PyExc_ValueError, "a block is malformed"), 0; }

static int take_block(Reader *self) {
    Py_XSETREF(self->block, self->blocks ? PyIter_Next(self->blocks) : NULL);
    if (!self->block) return 0;
    if (!PyBytes_Check(self->block)) return PyErr_SetString(PyExc_TypeError, "a block is bytes"), 0;
    int64_t size = PyBytes_GET_SIZE(self->block) - 4;
    if (size < 0) return malformed();
    size -= 4 * (int64_t)__builtin_bswap32(get32(bytes_of(self->block) + size));
    if (size < 0) return malformed();
    self->at = bytes_of(self->block);
    self->entries_end = self->at + size;
    return 1;
}

/* -1 if it is cut off, or longer than any size. */
static inline int64_t take_varint(const uint8_t **at, const uint8_t *end) {
    int64_t number = 0;
    for (int shift = 0; *at < end && shift <= 28; shift += 7) {
        uint8_t byte = *(*at)++;
        number |= (int64_t)(byte & 0x7F) << shift;
        if (byte < 0x80) return number;
    }
    return -1;
}

static inline int is_before(const BlockPairs *pair, PyObject *bound) {
    int order = memcmp(pair->key, bytes_of(bound), (size_t)Py_MIN(pair->key_size, PyBytes_GET_SIZE(bound)));
    return order ? order < 0 : pair->key_size < PyBytes_GET_SIZE(bound);
}

/* The last key was before the end, and most keys keep the byte that says so. */
static inline int is_before_end(Reader *self, Py_ssize_t kept) {
    if (kept > self->common) return 1;
    Py_ssize_t size = Py_MIN(self->shown.key_size, PyBytes_GET_SIZE(self->end));
    while (kept < size && self->key[kept] == bytes_of(self->end)[kept]) kept++;
    self->common = kept;
    return kept < size ? self->key[kept] < bytes_of(self->end)[kept] : size < PyBytes_GET_SIZE(self->end);
}

static int take_entry(Reader *self) {
    BlockPairs *pair = &self->shown;
    for (;;) {
        while (self->at == self->entries_end) {
            if (!take_block(self)) return 0;
        }
        const uint8_t *at = self->at, *end = self->entries_end;
        int64_t shared = take_varint(&at, end), further = take_varint(&at, end), value_size = take_varint(&at, end);
        if ((shared | further | value_size) < 0 || further + value_size > end - at) return malformed();
        Py_ssize_t size = shared + further, new_size = size - TRAILER_BYTES - shared;
        if (shared > (self->at == bytes_of(self->block) ? 0 : self->key_size) || size < TRAILER_BYTES) return malformed();
        int is_older = size == self->key_size && (new_size <= 0 || (self->key[shared] == *at && !memcmp(self->key + shared, at, (size_t)new_size)));
        if (size > self->key_room) {
            uint8_t *larger = PyMem_Realloc(self->key, 2 * (size_t)size);
            if (!larger) return PyErr_NoMemory(), 0;
            self->key = larger, self->key_room = 2 * size;
        }
        memcpy(self->key + shared, at, (size_t)further);
        Py_ssize_t kept = Py_MIN(shared, Py_MIN(pair->key_size, size - TRAILER_BYTES));
        self->key_size = size;
        self->at = at + further + value_size;
        pair->key = self->key, pair->key_size = size - TRAILER_BYTES;
        pair->value = at + further, pair->value_size = value_size;
        uint8_t kind = self->key[pair->key_size];
        if (kind > VALUE) return malformed();
        if (!is_before_end(self, kept)) return 0;
        if (self->start && is_before(pair, self->start)) continue;
        Py_CLEAR(self->start);
        if (!is_older && (kind != DELETION || self->with_deletions)) return 1;
    }
}

static int step(BlockPairs *pair) {
    Reader *self = (Reader *)pair;
    if (take_entry(self)) return 1;
    self->at = self->entries_end = NULL;
    Py_CLEAR(self->blocks);
    return 0;
}

static PyObject *reader_next(PyObject *object) {
    BlockPairs *pair = (BlockPairs *)object;
    return step(pair) ? Py_BuildValue("y#y#", pair->key, pair->key_size, pair->value, pair->value_size) : NULL;
}

static void reader_dealloc(PyObject *object) {
    Reader *self = (Reader *)object;
    Py_XDECREF(self->blocks), Py_XDECREF(self->block), Py_XDECREF(self->start), Py_XDECREF(self->end);
    PyMem_Free(self->key);
    Py_TYPE(object)->tp_free(object);
}

static PyTypeObject ReaderType = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = BLOCK_PAIRS_NAME,
    .tp_basicsize = sizeof(Reader),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_dealloc = reader_dealloc,
    .tp_iter = PyObject_SelfIter,
    .tp_iternext = reader_next,
};

static PyObject *pairs_in(PyObject *module, PyObject *arguments) {
    PyObject *blocks, *start, *end;
    int with_deletions;
    if (!PyArg_ParseTuple(arguments, "OSSp", &blocks, &start, &end, &with_deletions)) return NULL;
    if (!PyIter_Check(blocks)) return PyErr_Format(PyExc_TypeError, "the blocks are an iterator");
    Reader *self = (Reader *)ReaderType.tp_alloc(&ReaderType, 0);
    if (!self) return NULL;
    self->shown.step = step;
    self->blocks = Py_NewRef(blocks), self->start = Py_NewRef(start), self->end = Py_NewRef(end);
    self->with_deletions = with_deletions;
    return (PyObject *)self;
}

static PyMethodDef functions[] = {{"pairs_in", pairs_in, METH_VARARGS}, {NULL}};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.storage.engine.blocks", NULL, -1, functions};

PyMODINIT_FUNC PyInit_blocks(void) { return PyType_Ready(&ReaderType) < 0 ? NULL : PyModule_Create(&definition); }
