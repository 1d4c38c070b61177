/* plain.py in C: that module says what each name means. */

#include "native.h"

/* storage/records/record.py */
enum { ROW_FORMAT = 1, UNIFORM = 0x01, MARKER = 0x02, EXPIRING_ALL = 0x04, DELETION = 0x08, LIVE = 0, EXPIRING = 1 };
enum { SHAPE_MASK = ~(MARKER | EXPIRING_ALL) };
enum { LEAST_AT = 2, GREATEST_AT = 10, HEAD_BYTES = 18, TTL_BYTES = 12, MARKER_BYTES = 20, META_BYTES = 21 };

/* storage/records/mutation.py: the incarnation and the number of writes. Position, suffix and record follow, each with a length. */
enum { NUMBERS_BYTES = 8, PARTS = 3 };

static PyObject *misused(void) { return PyErr_Format(PyExc_TypeError, "see the arguments in plain.py"); }

static PyObject *encoded(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    int64_t incarnation;
    if (count != 3 || !PyBytes_Check(arguments[1])) return misused();
    if (!is_pair(arguments[2]) || !read_number(arguments[0], 0, UINT32_MAX, &incarnation)) return NULL;
    PyObject *parts[PARTS] = {arguments[1], PyTuple_GET_ITEM(arguments[2], 0), PyTuple_GET_ITEM(arguments[2], 1)};
    Py_ssize_t size = NUMBERS_BYTES;
    for (int index = 0; index < PARTS; index++) size += 4 + PyBytes_GET_SIZE(parts[index]);
    if (size > UINT32_MAX) return out_of_range();
    PyObject *joined = PyBytes_FromStringAndSize(NULL, size);
    if (!joined) return NULL;
    uint8_t *to = put32(put32(bytes_of(joined), (uint32_t)incarnation), 1);
    for (int index = 0; index < PARTS; index++) {
        Py_ssize_t length = PyBytes_GET_SIZE(parts[index]);
        to = put_bytes(put32(to, (uint32_t)length), bytes_of(parts[index]), length);
    }
    return joined;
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

/* The parts of a row without a deletion. The cells of a UNIFORM one all have the meta `shared`. */
typedef struct {
    int is_uniform;
    int64_t greatest;
    Py_ssize_t count;
    const uint8_t *marker, *ids, *metas, *values, *end;
    uint8_t shared[META_BYTES];
} Parts;

/* Returns 0 for other rows, and for one that is cut short. */
static int take_apart(PyObject *record, Parts *row) {
    const uint8_t *head = bytes_of(record);
    Py_ssize_t size = PyBytes_GET_SIZE(record);
    if (size < HEAD_BYTES || (head[1] & SHAPE_MASK) > UNIFORM) return 0;
    int flags = head[1], is_uniform = flags & UNIFORM, expires = flags & EXPIRING_ALL;
    Py_ssize_t start = HEAD_BYTES + (expires ? TTL_BYTES : flags == MARKER ? MARKER_BYTES : 0);
    if (size < start + 2 || (expires && !is_uniform)) return 0;
    Py_ssize_t count = get16(head + start), values_at = start + 2 + count * (is_uniform ? 2 : 2 + META_BYTES);
    if (size < values_at) return 0;
    const uint8_t *ids = head + start + 2;
    *row = (Parts){is_uniform, (int64_t)get64(head + GREATEST_AT), count, NULL, ids, ids + 2 * count, head + values_at, head + size};
    row->shared[0] = expires ? EXPIRING : LIVE;
    memcpy(row->shared + 1, head + GREATEST_AT, expires ? MARKER_BYTES : 8);
    if (flags & MARKER) row->marker = is_uniform ? row->shared + 1 : head + HEAD_BYTES;
    return 1;
}

/* Steps over the next value. Returns its size with its length, or 0 if it is cut short. */
static inline Py_ssize_t pass_value(const uint8_t **at, const uint8_t *end) {
    if (end - *at < 4) return 0;
    Py_ssize_t size = 4 + (Py_ssize_t)Py_MAX((int32_t)get32(*at), 0);
    return size > end - *at ? 0 : (*at += size, size);
}

/* Chooses the cell of each stored column, and writes all metas and values to `metas`, unless that is NULL.
 * Returns the size of the values, or -1 if the newer row has a further column, or a value is cut short. */
static Py_ssize_t choose_cells(const Parts *old, const Parts *new, uint8_t *metas) {
    const uint8_t *old_at = old->values, *new_at = new->values;
    Py_ssize_t total = 0, taken = 0;
    for (Py_ssize_t index = 0; index < old->count; index++) {
        const uint8_t *value = old_at, *meta = old->is_uniform ? old->shared : old->metas + index * META_BYTES;
        Py_ssize_t size = pass_value(&old_at, old->end);
        if (size && taken < new->count && get16(new->ids + 2 * taken) == get16(old->ids + 2 * index)) {
            value = new_at;
            meta = new->shared;
            size = pass_value(&new_at, new->end);
            taken++;
        }
        if (!size) return -1;
        if (metas) {
            put_bytes(metas + index * META_BYTES, meta, META_BYTES);
            put_bytes(metas + old->count * META_BYTES + total, value, size);
        }
        total += size;
    }
    return taken == new->count ? total : -1;
}

static PyObject *updated(const Parts *old, const Parts *new) {
    const uint8_t *marker = new->marker ? new->marker : old->marker;
    Py_ssize_t values_bytes = choose_cells(old, new, NULL), ids_at = HEAD_BYTES + (marker ? MARKER_BYTES : 0);
    if (values_bytes < 0) Py_RETURN_NONE;
    PyObject *row = PyBytes_FromStringAndSize(NULL, ids_at + 2 + old->count * (2 + META_BYTES) + values_bytes);
    if (!row) return NULL;
    uint8_t *head = bytes_of(row), *metas = put_bytes(put16(head + ids_at, (uint16_t)old->count), old->ids, 2 * old->count);
    choose_cells(old, new, metas);
    int64_t least = marker ? (int64_t)get64(marker) : new->greatest;
    for (Py_ssize_t index = 0; index < old->count; index++) least = Py_MIN(least, (int64_t)get64(metas + index * META_BYTES + 1));
    head[0] = ROW_FORMAT;
    head[1] = marker ? MARKER : 0;
    put64(put64(head + LEAST_AT, (uint64_t)least), (uint64_t)new->greatest);
    if (marker) put_bytes(head + HEAD_BYTES, marker, MARKER_BYTES);
    return row;
}

/* It leaves a record that is cut short to the ordinary merge, which reports it. */
static PyObject *overwritten(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    if (count != 2 || !PyBytes_Check(arguments[0]) || !PyBytes_Check(arguments[1])) return misused();
    Parts old, new;
    prefetch(arguments[0]);
    if (!take_apart(arguments[0], &old) || !take_apart(arguments[1], &new)) Py_RETURN_NONE;
    if (!new.is_uniform || new.greatest == old.greatest) Py_RETURN_NONE;
    int are_alike = old.count == new.count && !memcmp(old.ids, new.ids, 2 * (size_t)new.count);
    if (new.greatest < old.greatest) return Py_NewRef(are_alike && old.is_uniform && (old.marker || !new.marker) ? arguments[0] : Py_None);
    return are_alike && (new.marker || !old.marker) ? Py_NewRef(arguments[1]) : updated(&old, &new);
}

static PyMethodDef functions[] = {
    {"encoded", (PyCFunction)(void (*)(void))encoded, METH_FASTCALL},
    {"decoded", (PyCFunction)(void (*)(void))decoded, METH_FASTCALL},
    {"stamped", (PyCFunction)(void (*)(void))stamped, METH_FASTCALL},
    {"overwritten", (PyCFunction)(void (*)(void))overwritten, METH_FASTCALL},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.storage.records.plain", NULL, -1, functions};

PyMODINIT_FUNC PyInit_plain(void) { return PyModule_Create(&definition); }
