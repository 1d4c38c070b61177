/* increments.py in C: that module says what each name means. */

#include "native.h"

/* storage/records/record.py and storage/records/counter.py */
enum { ROW_FORMAT = 1, UNIFORM = 0x01, MARKER = 0x02, DELETION = 0x08, COUNTER = 4 };
enum { LEAST_AT = 2, GREATEST_AT = 10, HEAD_BYTES = 18, DELETION_BYTES = 16, CELL_BYTES = 21 };
enum { NODE_BYTES = 16, OWNER_BYTES = 20, COUNT_AT = 28, SHARD_BYTES = 36, AMOUNT_BYTES = 8 };
#define NEVER INT64_MIN
#define CLOCK_SET_MAX (INT64_C(0x7F) << 56)

static PyObject *merge, *CorruptRecord;

/* What the increments of a bundle share. */
typedef struct {
    PyObject *signs;
    Py_ssize_t count;
    uint8_t owner[OWNER_BYTES];
    int64_t wall_us;
} Adding;

/* The cells of a stored row that are still to be read. */
typedef struct {
    const uint8_t *ids, *times, *values;
    Py_ssize_t left;
    int64_t shadowed;
} Cells;

static int64_t signed_at(const uint8_t *at) { return (int64_t)get64(at); }
static int64_t later(int64_t left, int64_t right) { return left > right ? left : right; }
static int64_t clock_of(const uint8_t *shard) { return signed_at(shard + OWNER_BYTES); }
static Py_ssize_t length_at(const uint8_t *at) { return (Py_ssize_t)later((int32_t)get32(at), 0); }

/* Looks a number up in a dict of numbers. The caller looks for an exception. */
static int64_t number_at(PyObject *numbers, Py_ssize_t at, int64_t if_missing) {
    PyObject *key = PyLong_FromSsize_t(at), *number = key ? PyDict_GetItemWithError(numbers, key) : NULL;
    Py_XDECREF(key);
    return number ? PyLong_AsLongLong(number) : if_missing;
}

/* Whether a record is a plain row with a valid amount for each sign. */
static int has_amounts(const Adding *adding, PyObject *amounts) {
    const uint8_t *record = bytes_of(amounts);
    Py_ssize_t count = adding->count, size = PyBytes_GET_SIZE(amounts), at = HEAD_BYTES + 2 + 2 * count;
    if (size != at + count * (4 + AMOUNT_BYTES) || record[0] != ROW_FORMAT) return 0;
    if ((record[1] & ~MARKER) != UNIFORM || get16(record + HEAD_BYTES) != count) return 0;
    for (; at < size; at += 4 + AMOUNT_BYTES)
        if (get32(record + at) != AMOUNT_BYTES || signed_at(record + at + 4) == INT64_MIN) return 0;
    return 1;
}

/* Returns whether the record is a whole row as tables of counters have them. Nothing that follows checks its bounds. */
static int open_row(PyObject *stored, Cells *cells) {
    const uint8_t *record = bytes_of(stored);
    Py_ssize_t size = PyBytes_GET_SIZE(stored);
    if (size < HEAD_BYTES || record[0] != ROW_FORMAT || record[1] & ~DELETION) return 0;
    Py_ssize_t at = HEAD_BYTES + (record[1] ? DELETION_BYTES : 0) + 2;
    if (size < at) return 0;
    if (record[1]) cells->shadowed = later(cells->shadowed, signed_at(record + HEAD_BYTES));
    cells->left = get16(record + at - 2);
    if (size - at < cells->left * (2 + CELL_BYTES)) return 0;
    cells->ids = record + at;
    cells->times = cells->ids + 2 * cells->left;
    cells->values = cells->times + CELL_BYTES * cells->left;
    at = cells->values - record;
    for (Py_ssize_t i = 0; i < cells->left; i++) {
        if (size - at < 4) return 0;
        Py_ssize_t length = length_at(record + at);
        if (length > size - at - 4 || length % SHARD_BYTES) return 0;
        at += 4 + length;
    }
    return at == size;
}

/* Goes on to a column's cell, and returns the owner's shard in it; NULL if there is none, or it is deleted. */
static const uint8_t *live_shard(Cells *cells, uint16_t column_id, const uint8_t *owner) {
    for (; cells->left && get16(cells->ids) < column_id; cells->left--) {
        cells->ids += 2;
        cells->times += CELL_BYTES;
        cells->values += 4 + length_at(cells->values);
    }
    if (!cells->left || get16(cells->ids) != column_id || *cells->times != COUNTER) return NULL;
    const uint8_t *shard = cells->values + 4, *end = shard + length_at(cells->values);
    while (shard < end && memcmp(shard, owner, OWNER_BYTES)) shard += SHARD_BYTES;
    if (shard == end) return NULL;
    if (cells->shadowed == NEVER) return shard;
    return signed_at(cells->times + 1) > cells->shadowed && clock_of(shard) > cells->shadowed ? shard : NULL;
}

/* Sets the least and the greatest timestamp of a row without flags to those of its cells. */
static void mend_head(uint8_t *record) {
    Py_ssize_t count = get16(record + HEAD_BYTES);
    int64_t least = INT64_MAX, greatest = NEVER;
    for (const uint8_t *times = record + HEAD_BYTES + 2 + 2 * count; count--; times += CELL_BYTES) {
        int64_t timestamp = signed_at(times + 1);
        if (timestamp < least) least = timestamp;
        greatest = later(greatest, timestamp);
    }
    put64(put64(record + LEAST_AT, (uint64_t)least), (uint64_t)greatest);
}

/* Returns the row of the new shards, and gives the caller the row to store in `*merged`; or NULL with an exception. */
static PyObject *add_one(
    const Adding *adding, PyObject *amounts, PyObject *stored, int64_t shadowed, PyObject **merged
) {
    Cells cells = {.shadowed = shadowed};
    if (stored != Py_None && !open_row(stored, &cells))
        return PyErr_Format(CorruptRecord, "a row of counters can't be read");
    const uint8_t *record = bytes_of(amounts), *ids = record + HEAD_BYTES + 2;
    Py_ssize_t count = adding->count, times_at = HEAD_BYTES + 2 + 2 * count;
    int64_t timestamp = signed_at(record + GREATEST_AT);
    PyObject *added = PyBytes_FromStringAndSize(NULL, times_at + count * (CELL_BYTES + 4 + SHARD_BYTES));
    if (!added) return NULL;
    /* It stays only as long as each new shard replaces a stored one. */
    PyObject *copy = NULL;
    if (stored != Py_None && !bytes_of(stored)[1]) {
        copy = PyBytes_FromStringAndSize(PyBytes_AS_STRING(stored), PyBytes_GET_SIZE(stored));
        if (!copy) goto failed;
    }

    uint8_t *times = put_bytes(bytes_of(added), record, times_at), *at = times + count * CELL_BYTES;
    bytes_of(added)[1] = 0;
    for (Py_ssize_t i = 0; i < count; i++) {
        int64_t clock = later(adding->wall_us, timestamp);
        if (clock > CLOCK_SET_MAX) clock = CLOCK_SET_MAX;
        uint16_t column_id = get16(ids + 2 * i);
        int64_t sign = number_at(adding->signs, column_id, 0);
        if (!sign && !PyErr_Occurred()) PyErr_SetString(PyExc_KeyError, "an amount has no sign");
        if (PyErr_Occurred()) goto failed;
        uint64_t sum = (uint64_t)sign * get64(record + times_at + i * (4 + AMOUNT_BYTES) + 4);
        const uint8_t *shard = live_shard(&cells, column_id, adding->owner);
        if (shard) {
            if (clock_of(shard) == INT64_MAX) {
                PyErr_SetString(PyExc_OverflowError, "a shard's clock can't grow");
                goto failed;
            }
            clock = later(clock, clock_of(shard) + 1);
            sum += get64(shard + COUNT_AT);
        }
        *times = COUNTER;
        times = put64(put32(put64(times + 1, (uint64_t)timestamp), 0), 0);
        at = put64(put64(put_bytes(put32(at, SHARD_BYTES), adding->owner, OWNER_BYTES), (uint64_t)clock), sum);
        if (!shard) Py_CLEAR(copy);
        if (!copy) continue;
        put_bytes(bytes_of(copy) + (shard - bytes_of(stored)), at - SHARD_BYTES, SHARD_BYTES);
        uint8_t *written_at = bytes_of(copy) + (cells.times + 1 - bytes_of(stored));
        put64(written_at, (uint64_t)later(timestamp, signed_at(written_at)));
    }
    if (copy) mend_head(bytes_of(copy));
    else if (stored == Py_None) copy = Py_NewRef(added);
    else copy = PyObject_CallFunctionObjArgs(merge, stored, added, NULL);
    *merged = copy;
    if (*merged) return added;
failed:
    Py_XDECREF(copy);
    Py_DECREF(added);
    return NULL;
}

static PyObject *add_amounts(PyObject *module, PyObject *arguments) {
    PyObject *keys, *found, *amounts, *shadowed, *node;
    PyTypeObject *list = &PyList_Type;
    Adding adding;
    unsigned int incarnation;
    long long wall_us;
    if (!PyArg_ParseTuple(
            arguments, "O!O!O!O!O!SIL", list, &keys, list, &found, list, &amounts, &PyDict_Type, &shadowed,
            &PyDict_Type, &adding.signs, &node, &incarnation, &wall_us
        ))
        return NULL;
    adding.count = PyDict_GET_SIZE(adding.signs);
    adding.wall_us = wall_us;
    if (PyBytes_GET_SIZE(node) != NODE_BYTES || !adding.count)
        return PyErr_Format(PyExc_ValueError, "see add_amounts in increments.py");
    put32(put_bytes(adding.owner, bytes_of(node), NODE_BYTES), incarnation);

    PyObject *all_added = PyList_New(0), *all_merged = all_added ? PyDict_New() : NULL;
    for (Py_ssize_t i = 0; !PyErr_Occurred(); i++) {
        if (i >= PyList_GET_SIZE(keys) || i >= PyList_GET_SIZE(found) || i >= PyList_GET_SIZE(amounts)) break;
        PyObject *key = PyList_GET_ITEM(keys, i), *record = PyList_GET_ITEM(amounts, i), *merged = NULL;
        PyObject *stored = PyDict_GetItemWithError(all_merged, key);
        if (!stored) stored = PyList_GET_ITEM(found, i);
        int64_t deleted = PyErr_Occurred() ? NEVER : number_at(shadowed, i, NEVER);
        if (PyErr_Occurred() || (stored != Py_None && !PyBytes_Check(stored))) break;
        if (!PyBytes_Check(record) || !has_amounts(&adding, record)) break;
        PyObject *added = add_one(&adding, record, stored, deleted, &merged);
        if (added && PyList_Append(all_added, added) == 0) PyDict_SetItem(all_merged, key, merged);
        Py_XDECREF(added);
        Py_XDECREF(merged);
    }
    PyObject *result = PyErr_Occurred() ? NULL : PyTuple_Pack(2, all_added, all_merged);
    Py_XDECREF(all_added);
    Py_XDECREF(all_merged);
    return result;
}

static PyMethodDef functions[] = {{"add_amounts", add_amounts, METH_VARARGS, NULL}, {NULL}};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.storage.write.increments", NULL, -1, functions};

PyMODINIT_FUNC PyInit_increments(void) {
    merge = imported("ourodb.storage.records.merge", "merge");
    CorruptRecord = imported("ourodb.storage.records.record", "CorruptRecord");
    return PyErr_Occurred() ? NULL : PyModule_Create(&definition);
}
