/* plain.py in C: that module says what each name means. */

#include "native.h"

/* storage/records/record.py */
enum { ROW_FORMAT = 1, UNIFORM = 0x01, MARKER = 0x02, EXPIRING_ALL = 0x04, DELETION = 0x08, LIVE = 0 };
enum { SHAPE_MASK = ~(MARKER | EXPIRING_ALL) };
enum { LEAST_AT = 2, GREATEST_AT = 10, HEAD_BYTES = 18, TTL_BYTES = 12, MARKER_BYTES = 20, CELL_BYTES = 21 };

/* storage/records/mutation.py: the incarnation and the number of writes. Position, suffix and record follow, each with a length. */
enum { NUMBERS_BYTES = 8, PARTS = 3 };

static PyObject *StructError;

static PyObject *misused(void) { return PyErr_Format(PyExc_TypeError, "see the arguments in plain.py"); }

/* Reads an int from `least` to `most`. Returns 0 with an exception, which is that of `struct` if it doesn't fit. */
static int read_number(PyObject *object, int64_t least, int64_t most, int64_t *number) {
    int overflow;
    *number = PyLong_AsLongLongAndOverflow(object, &overflow);
    if (*number == -1 && PyErr_Occurred()) return 0;
    if (!overflow && least <= *number && *number <= most) return 1;
    PyErr_SetString(StructError, "a number is out of range");
    return 0;
}

static PyObject *encoded(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    int64_t incarnation;
    if (count != 3 || !PyBytes_Check(arguments[1])) return misused();
    if (!is_pair(arguments[2]) || !read_number(arguments[0], 0, UINT32_MAX, &incarnation)) return NULL;
    PyObject *parts[PARTS] = {arguments[1], PyTuple_GET_ITEM(arguments[2], 0), PyTuple_GET_ITEM(arguments[2], 1)};
    Py_ssize_t size = NUMBERS_BYTES;
    for (int index = 0; index < PARTS; index++) size += 4 + PyBytes_GET_SIZE(parts[index]);
    if (size > UINT32_MAX) return PyErr_Format(StructError, "a mutation is too large");
    PyObject *joined = PyBytes_FromStringAndSize(NULL, size);
    if (!joined) return NULL;
    uint8_t *to = put32(put32(bytes_of(joined), (uint32_t)incarnation), 1);
    for (int index = 0; index < PARTS; index++) {
        Py_ssize_t length = PyBytes_GET_SIZE(parts[index]);
        to = put_bytes(put32(to, (uint32_t)length), bytes_of(parts[index]), length);
    }
    return joined;
}

/* Puts a new object into a new tuple or list. If it is NULL, the container may still be freed. */
static inline int fill(PyObject *container, Py_ssize_t index, PyObject *item) {
    PySequence_Fast_ITEMS(container)[index] = item;
    return item != NULL;
}

static PyObject *decoded(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    int64_t at;
    if (count != 2 || !PyBytes_Check(arguments[0])) return misused();
    if (!read_number(arguments[1], 0, INT64_MAX, &at)) return NULL;
    const uint8_t *buffer = bytes_of(arguments[0]);
    int64_t size = PyBytes_GET_SIZE(arguments[0]);
    if (size - at < NUMBERS_BYTES || get32(buffer + at + 4) != 1) Py_RETURN_NONE;
    uint32_t incarnation = get32(buffer + at), lengths[PARTS];
    const char *parts[PARTS];
    at += NUMBERS_BYTES;
    for (int index = 0; index < PARTS; index++) {
        if (size - at < 4 || (lengths[index] = get32(buffer + at)) > size - at - 4) Py_RETURN_NONE;
        parts[index] = (const char *)buffer + at + 4;
        at += 4 + (int64_t)lengths[index];
    }
    PyObject *found = PyTuple_New(4), *writes, *write;
    int is_whole = found && fill(found, 0, PyLong_FromUnsignedLong(incarnation)) &&
                   fill(found, 1, PyBytes_FromStringAndSize(parts[0], lengths[0])) &&
                   fill(found, 2, writes = PyList_New(1)) && fill(writes, 0, write = PyTuple_New(2)) &&
                   fill(write, 0, PyBytes_FromStringAndSize(parts[1], lengths[1])) &&
                   fill(write, 1, PyBytes_FromStringAndSize(parts[2], lengths[2])) &&
                   fill(found, 3, PyLong_FromLongLong(at));
    if (!is_whole) Py_CLEAR(found);
    return found;
}

static PyObject *stamped(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    int64_t at_us;
    if (count != 2 || !PyBytes_Check(arguments[0])) return misused();
    const uint8_t *record = bytes_of(arguments[0]);
    Py_ssize_t size = PyBytes_GET_SIZE(arguments[0]);
    if (size < HEAD_BYTES || record[0] != ROW_FORMAT || (record[1] & (UNIFORM | DELETION)) != UNIFORM) Py_RETURN_NONE;
    if (!read_number(arguments[1], INT64_MIN, INT64_MAX, &at_us)) return NULL;
    PyObject *copy = PyBytes_FromStringAndSize((const char *)record, size);
    if (copy) put64(put64(bytes_of(copy) + LEAST_AT, (uint64_t)at_us), (uint64_t)at_us);
    return copy;
}

/* The row of an UPDATE, whose column ids take so many bytes with their number, and the marker of the stored row. */
static PyObject *updated(const uint8_t *stored, const uint8_t *incoming, Py_ssize_t size, Py_ssize_t ids_bytes) {
    Py_ssize_t count = get16(incoming + HEAD_BYTES);
    PyObject *row = PyBytes_FromStringAndSize(NULL, size + MARKER_BYTES + count * CELL_BYTES);
    if (!row) return NULL;
    uint8_t marker[MARKER_BYTES] = {0}, cell[CELL_BYTES] = {LIVE}, *to = bytes_of(row);
    if (stored[1] & UNIFORM) memcpy(marker, stored + GREATEST_AT, 8);
    else memcpy(marker, stored + HEAD_BYTES, MARKER_BYTES);
    memcpy(cell + 1, incoming + GREATEST_AT, 8);
    *to++ = ROW_FORMAT;
    *to++ = MARKER;
    to = put_bytes(put_bytes(to, marker, 8), incoming + GREATEST_AT, 8);
    to = put_bytes(put_bytes(to, marker, MARKER_BYTES), incoming + HEAD_BYTES, ids_bytes);
    while (count--) to = put_bytes(to, cell, CELL_BYTES);
    put_bytes(to, incoming + HEAD_BYTES + ids_bytes, size - HEAD_BYTES - ids_bytes);
    return row;
}

/* It leaves a record that is cut short to the ordinary merge, which reports it. */
static PyObject *overwritten(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    if (count != 2 || !PyBytes_Check(arguments[0]) || !PyBytes_Check(arguments[1])) return misused();
    const uint8_t *stored = bytes_of(arguments[0]), *incoming = bytes_of(arguments[1]);
    Py_ssize_t stored_size = PyBytes_GET_SIZE(arguments[0]), size = PyBytes_GET_SIZE(arguments[1]);
    if (stored_size < HEAD_BYTES || size < HEAD_BYTES) Py_RETURN_NONE;
    int flags = incoming[1], stored_flags = stored[1];
    int is_update = flags == UNIFORM && (stored_flags | UNIFORM) == (UNIFORM | MARKER);
    int are_uniform = (flags & SHAPE_MASK) == UNIFORM && (stored_flags & SHAPE_MASK) == UNIFORM;
    if (!is_update && !are_uniform) Py_RETURN_NONE;
    Py_ssize_t start = HEAD_BYTES + (flags & EXPIRING_ALL ? TTL_BYTES : 0);
    Py_ssize_t stored_start =
        HEAD_BYTES + (stored_flags & EXPIRING_ALL ? TTL_BYTES : stored_flags & UNIFORM ? 0 : MARKER_BYTES);
    if (size < start + 2) Py_RETURN_NONE;
    Py_ssize_t ids_bytes = 2 + 2 * (Py_ssize_t)get16(incoming + start);
    if (size < start + ids_bytes || stored_size < stored_start + ids_bytes) Py_RETURN_NONE;
    int64_t timestamp = (int64_t)get64(incoming + GREATEST_AT), stored_timestamp = (int64_t)get64(stored + GREATEST_AT);
    if (timestamp == stored_timestamp || memcmp(incoming + start, stored + stored_start, (size_t)ids_bytes))
        Py_RETURN_NONE;
    if (timestamp < stored_timestamp)
        return Py_NewRef(are_uniform && (stored_flags & MARKER) >= (flags & MARKER) ? arguments[0] : Py_None);
    if (!is_update) return Py_NewRef((flags & MARKER) >= (stored_flags & MARKER) ? arguments[1] : Py_None);
    return updated(stored, incoming, size, ids_bytes);
}

static PyMethodDef functions[] = {
    {"encoded", (PyCFunction)(void (*)(void))encoded, METH_FASTCALL},
    {"decoded", (PyCFunction)(void (*)(void))decoded, METH_FASTCALL},
    {"stamped", (PyCFunction)(void (*)(void))stamped, METH_FASTCALL},
    {"overwritten", (PyCFunction)(void (*)(void))overwritten, METH_FASTCALL},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.storage.records.plain", NULL, -1, functions};

PyMODINIT_FUNC PyInit_plain(void) {
    StructError = imported("struct", "error");
    return StructError ? PyModule_Create(&definition) : NULL;
}
