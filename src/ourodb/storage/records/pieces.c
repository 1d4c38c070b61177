/* The loops over all keys of a piece. pieces.py documents them. */

#include "native.h"

/* storage/records/record.py and storage/records/key_values.py */
enum { UNIFORM = 1, DELETION = 8, TIMESTAMP_AT = 10, VALUE_AT = 26, TOMBSTONE_BYTES = 47, MOVED_BYTES = 36, BOTH_BYTES = 63 };
enum { STEP_BYTES = 512, GET_STEPS = 4, SEEK_STEPS = 32, CREDIT_STEPS_MAX = 128 };

/* Some bytes; the size -1 is null. */
typedef struct {
    const uint8_t *data;
    Py_ssize_t size;
} Cell;

static const Cell EMPTY = {(const uint8_t *)"", 0};

static Cell cell_of(PyObject *bytes) { return (Cell){bytes_of(bytes), PyBytes_GET_SIZE(bytes)}; }

static PyObject *object_of(Cell cell) {
    return cell.size < 0 ? Py_NewRef(Py_None) : PyBytes_FromStringAndSize((const char *)cell.data, cell.size);
}

static uint8_t *put_cell(uint8_t *to, Cell cell) { return put_bytes(put32(to, (uint32_t)cell.size), cell.data, cell.size); }

/* Encoding */

/* The first cell of each of some lists or tuples, then the second of each, and so on. */
static PyObject *interleaved(PyObject **columns, int count) {
    Py_ssize_t rows = PySequence_Fast_GET_SIZE(columns[0]), size = 4 * rows * count;
    for (int column = 0; column < count; column++) {
        if (PySequence_Fast_GET_SIZE(columns[column]) != rows) return PyErr_Format(PyExc_ValueError, "each key has one value");
        for (Py_ssize_t row = 0; row < rows; row++) {
            PyObject *cell = PySequence_Fast_GET_ITEM(columns[column], row);
            if (PyBytes_Check(cell)) size += PyBytes_GET_SIZE(cell);
            else if (cell != Py_None) return PyErr_Format(PyExc_TypeError, "a cell is bytes or None");
        }
    }
    PyObject *encoded = PyBytes_FromStringAndSize(NULL, size);
    if (!encoded) return NULL;
    uint8_t *to = bytes_of(encoded);
    for (Py_ssize_t row = 0; row < rows; row++) {
        for (int column = 0; column < count; column++) {
            PyObject *cell = PySequence_Fast_GET_ITEM(columns[column], row);
            to = cell == Py_None ? put32(to, UINT32_MAX) : put_cell(to, cell_of(cell));
        }
    }
    return encoded;
}

static PyObject *encode_cells(PyObject *module, PyObject *cells) {
    PyObject *column = PySequence_Fast(cells, "the cells are an iterable");
    PyObject *encoded = column ? interleaved(&column, 1) : NULL;
    Py_XDECREF(column);
    return encoded;
}

static PyObject *encode_piece(PyObject *module, PyObject *arguments) {
    PyObject *keys, *values, *columns[2];
    if (!PyArg_ParseTuple(arguments, "OO", &keys, &values)) return NULL;
    columns[0] = PySequence_Fast(keys, "the keys are a sequence");
    columns[1] = columns[0] ? PySequence_Fast(values, "the values are a sequence") : NULL;
    PyObject *encoded = columns[1] ? interleaved(columns, 2) : NULL;
    Py_XDECREF(columns[0]);
    Py_XDECREF(columns[1]);
    return encoded;
}

/* Positions */

static PyObject *position_between(Cell key, Cell prefix, Cell suffix) {
    if (key.size < 0) key = EMPTY;
    if (key.size > UINT16_MAX) return PyErr_Format(PyExc_OverflowError, "the key is too long");
    Py_ssize_t zeros = 0;
    for (Py_ssize_t at = 0; at < key.size; at++) zeros += !key.data[at];
    PyObject *position = PyBytes_FromStringAndSize(NULL, prefix.size + 6 + 2 * key.size + zeros + suffix.size);
    if (!position) return NULL;
    uint8_t *to = put_bytes(bytes_of(position), prefix.data, prefix.size);
    *to++ = 0x20;
    /* The next byte overwrites the escape, unless it follows a zero. */
    for (Py_ssize_t at = 0; at < key.size; at++) {
        uint8_t byte = key.data[at];
        put16(to, (uint16_t)(byte << 8 | 0xFF));
        to += 1 + !byte;
    }
    to = put16(put_bytes(to, (const uint8_t *)"\0\1\0", 3), (uint16_t)key.size);
    put_bytes(put_bytes(to, key.data, key.size), suffix.data, suffix.size);
    return position;
}

static PyObject *position_of(PyObject *module, PyObject *key) {
    if (!PyBytes_Check(key)) return PyErr_Format(PyExc_TypeError, "a key is bytes");
    return position_between(cell_of(key), EMPTY, EMPTY);
}

/* Returns 0 with an exception set if it is no stored key. */
static inline int find_key(Cell stored, Cell *key) {
    /* The escaped copy comes first, and is at least as long as the plain one. */
    for (Py_ssize_t at = Py_MAX(5, (stored.size - 1) / 2); at + 6 <= stored.size; at++) {
        if (get16(stored.data + at) == 1) return *key = (Cell){stored.data + at + 5, stored.size - at - 6}, 1;
    }
    return PyErr_SetString(PyExc_ValueError, "the stored key has no position"), 0;
}

static PyObject *key_of(PyObject *module, PyObject *stored_key) {
    Cell key;
    if (!PyBytes_Check(stored_key)) return PyErr_Format(PyExc_TypeError, "a key is bytes");
    return find_key(cell_of(stored_key), &key) ? object_of(key) : NULL;
}

/* Decoding */

typedef PyObject *(*Convert)(Cell cell, Cell prefix, Cell suffix);

/* A list of what the first function makes of the cells at even places, and the second of the others. NULL skips them. */
static inline PyObject *converted(Cell data, Py_ssize_t at, Convert even, Convert odd, Cell prefix, Cell suffix) {
    PyObject *list = PyList_New(0);
    for (int is_odd = 0; list && at != data.size; is_odd = !is_odd) {
        Py_ssize_t left = at < 0 ? -1 : data.size - at - 4, size = left < 0 ? 0 : (int32_t)get32(data.data + at);
        if (size > left) return Py_DECREF(list), PyErr_Format(PyExc_ValueError, "a cell is cut off");
        Convert convert = is_odd ? odd : even;
        if (convert) {
            PyObject *item = convert((Cell){data.data + at + 4, size}, prefix, suffix);
            if (!item || PyList_Append(list, item) < 0) Py_CLEAR(list);
            Py_XDECREF(item);
        }
        at += 4 + Py_MAX(size, 0);
    }
    return list;
}

static PyObject *unchanged(Cell cell, Cell prefix, Cell suffix) { return object_of(cell); }

static PyObject *record_behind(Cell value, Cell head, Cell suffix) {
    if (value.size <= 0) return object_of(value);
    PyObject *record = PyBytes_FromStringAndSize(NULL, head.size + 4 + value.size);
    if (record) put_cell(put_bytes(bytes_of(record), head.data, head.size), value);
    return record;
}

static PyObject *decode_cells(PyObject *module, PyObject *arguments) {
    PyObject *data;
    Py_ssize_t at = 0;
    if (!PyArg_ParseTuple(arguments, "S|n", &data, &at)) return NULL;
    return converted(cell_of(data), at, unchanged, unchanged, EMPTY, EMPTY);
}

static PyObject *positions_in(PyObject *module, PyObject *arguments) {
    PyObject *piece, *prefix, *suffix;
    if (!PyArg_ParseTuple(arguments, "SSS", &piece, &prefix, &suffix)) return NULL;
    return converted(cell_of(piece), 0, position_between, NULL, cell_of(prefix), cell_of(suffix));
}

static PyObject *records_in(PyObject *module, PyObject *arguments) {
    PyObject *piece, *head;
    if (!PyArg_ParseTuple(arguments, "SS", &piece, &head)) return NULL;
    return converted(cell_of(piece), 0, NULL, record_behind, cell_of(head), EMPTY);
}

/* Loads */

/* Steps over a cell, and takes null for empty. Returns 0 if it is cut off. */
static inline int take_cell(Cell data, Py_ssize_t *at, Cell *cell) {
    if (data.size - *at < 4) return 0;
    *cell = (Cell){data.data + *at + 4, Py_MAX((int32_t)get32(data.data + *at), 0)};
    *at += 4 + cell->size;
    return *at <= data.size;
}

static int compare(Cell one, Cell other) {
    int order = memcmp(one.data, other.data, (size_t)Py_MIN(one.size, other.size));
    return order ? order : (one.size > other.size) - (one.size < other.size);
}

static PyObject *is_ordered(PyObject *module, PyObject *arguments) {
    PyObject *bytes;
    Py_ssize_t key_bytes_max, value_bytes_max, at = 0;
    if (!PyArg_ParseTuple(arguments, "Snn", &bytes, &key_bytes_max, &value_bytes_max)) return NULL;
    for (Cell piece = cell_of(bytes), last = EMPTY, key, value; at < piece.size; last = key) {
        if (!take_cell(piece, &at, &key) || !take_cell(piece, &at, &value)) Py_RETURN_FALSE;
        if (compare(last, key) >= 0 || key.size > key_bytes_max || value.size > value_bytes_max) Py_RETURN_FALSE;
    }
    Py_RETURN_TRUE;
}

static PyObject *cut_piece(PyObject *module, PyObject *arguments) {
    PyObject *bytes, *bound;
    Py_ssize_t keys_max, bytes_max, start = 0;
    if (!PyArg_ParseTuple(arguments, "SnnO|n", &bytes, &keys_max, &bytes_max, &bound, &start)) return NULL;
    if (start < 0) return PyErr_Format(PyExc_ValueError, "a cell is cut off");
    if (bound != Py_None && !PyBytes_Check(bound)) return PyErr_Format(PyExc_TypeError, "a bound is bytes or None");
    Cell piece = cell_of(bytes), last = EMPTY, key, value;
    int has_value = 0;
    Py_ssize_t end = start;
    for (Py_ssize_t at = start, keys = 0; at < piece.size; keys++, end = at, last = key) {
        if (!take_cell(piece, &at, &key) || !take_cell(piece, &at, &value)) return PyErr_Format(PyExc_ValueError, "a cell is cut off");
        if (keys && (keys >= keys_max || at - start > bytes_max)) break;
        if (keys && bound != Py_None) {
            PyObject *position = position_between(key, EMPTY, EMPTY);
            if (!position) return NULL;
            int is_inside = compare(cell_of(position), cell_of(bound)) < 0;
            Py_DECREF(position);
            if (!is_inside) break;
        }
        has_value |= value.size > 0;
    }
    return Py_BuildValue("nNN", end, object_of(last), PyBool_FromLong(has_value));
}

/* Scans */

/* A piece that outgrows the first takes the second at once, since each growth may copy it. A full page fits. */
enum { SHORT_PIECE_BYTES = 16 << 10, LONG_PIECE_BYTES = 576 << 10 };

static Py_ssize_t room_for(Py_ssize_t bytes) { return bytes > SHORT_PIECE_BYTES && bytes <= LONG_PIECE_BYTES ? LONG_PIECE_BYTES : 2 * bytes; }

/* Adds a row behind the `used` bytes of a piece. If it can't grow, the piece becomes NULL, with an exception. */
static void append_row(PyObject **piece, Py_ssize_t *used, Cell key, Cell value) {
    Py_ssize_t end = *used + 8 + key.size + value.size;
    if (end > PyBytes_GET_SIZE(*piece) && _PyBytes_Resize(piece, room_for(end)) < 0) return;
    put_cell(put_cell(bytes_of(*piece) + *used, key), value);
    *used = end;
}

/* A scan at one of its pairs. */
typedef struct {
    PyObject *pairs;
    enum { ANY_PAIRS, FORWARD_PAIRS, BLOCK_PAIRS } kind;
    Cell key, record;
    PyObject *key_object, *record_object; /* NULL if they lie in a block */
} Source;

static Source source_of(PyObject *pairs) {
    const char *name = Py_TYPE(pairs)->tp_name;
    return (Source){pairs, !strcmp(name, FORWARD_NAME) ? FORWARD_PAIRS : !strcmp(name, BLOCK_PAIRS_NAME) ? BLOCK_PAIRS : ANY_PAIRS};
}

/* Moves to the next pair, without a tuple if it can. Returns 0 at the end, or with an exception. */
static inline int take_pair(Source *source) {
    if (source->kind == BLOCK_PAIRS) {
        BlockPairs *pair = (BlockPairs *)source->pairs;
        if (!pair->step(pair)) return 0;
        source->key = (Cell){pair->key, pair->key_size}, source->record = (Cell){pair->value, pair->value_size};
        return 1;
    }
    PyObject **key = &source->key_object, **record = &source->record_object;
    if (source->kind == FORWARD_PAIRS) {
        Py_XSETREF(*record, forward_value((Forward *)source->pairs));
        Py_XSETREF(*key, *record ? forward_key((Forward *)source->pairs) : NULL);
        if (*key && !(PyBytes_Check(*key) && PyBytes_Check(*record))) return PyErr_SetString(PyExc_TypeError, "keys and records are bytes"), 0;
    } else {
        PyObject *pair = PyIter_Next(source->pairs);
        int is_taken = pair && is_pair(pair);
        Py_XSETREF(*key, is_taken ? Py_NewRef(PyTuple_GET_ITEM(pair, 0)) : NULL);
        Py_XSETREF(*record, is_taken ? Py_NewRef(PyTuple_GET_ITEM(pair, 1)) : NULL);
        Py_XDECREF(pair);
    }
    if (*key) source->key = cell_of(*key), source->record = cell_of(*record);
    return *key != NULL;
}

static PyObject *last_pair(const Source *source) {
    if (source->key_object) return PyTuple_Pack(2, source->key_object, source->record_object);
    return Py_BuildValue("NN", object_of(source->key), object_of(source->record));
}

static PyObject *copy_rows(PyObject *module, PyObject *arguments) {
    PyObject *pairs;
    long long at_us;
    Py_ssize_t rows_max, keys_max, bytes_max, rows = 0, passed = 0, used = 0;
    if (!PyArg_ParseTuple(arguments, "OLnnn", &pairs, &at_us, &rows_max, &keys_max, &bytes_max)) return NULL;
    if (!PyIter_Check(pairs)) return PyErr_Format(PyExc_TypeError, "the pairs are an iterator");
    PyObject *piece = PyBytes_FromStringAndSize(NULL, 400);
    Source source = source_of(pairs);
    int has_pair = 0;
    while (piece && (has_pair = take_pair(&source))) {
        Cell key = EMPTY, record = source.record;
        int is_value = record.size > VALUE_AT && record.data[1] == UNIFORM;
        int is_usual = is_value || (record.size == TOMBSTONE_BYTES && !record.data[1]);
        if (!is_usual || (int64_t)get64(record.data + TIMESTAMP_AT) > at_us) break;
        if (is_value) {
            if (!find_key(source.key, &key)) break;
            append_row(&piece, &used, key, (Cell){record.data + VALUE_AT, record.size - VALUE_AT});
            bytes_max -= key.size + record.size - VALUE_AT;
            rows++;
        }
        if (++passed >= keys_max || rows >= rows_max || bytes_max <= 0) break;
    }
    PyObject *last = PyErr_Occurred() || _PyBytes_Resize(&piece, used) < 0 ? NULL : has_pair ? last_pair(&source) : Py_NewRef(Py_None);
    Py_XDECREF(source.key_object), Py_XDECREF(source.record_object);
    return last ? Py_BuildValue("NnnN", piece, rows, passed, last) : (Py_XDECREF(piece), NULL);
}

/* Writes */

/* Whether a list has only bytes of at least this size, and None if that is allowed. If not, an exception is set. */
static int has_cells(PyObject *list, Py_ssize_t size_min, int allows_none) {
    for (Py_ssize_t at = 0; at < PyList_GET_SIZE(list); at++) {
        PyObject *cell = PyList_GET_ITEM(list, at);
        if (cell == Py_None ? allows_none : PyBytes_Check(cell) && PyBytes_GET_SIZE(cell) >= size_min) continue;
        return PyErr_SetString(PyExc_ValueError, "a key or a record is malformed"), 0;
    }
    return 1;
}

/* What `find_records` has found of its keys, and what it may still spend. */
typedef struct {
    PyObject *keys, *found;
    Py_ssize_t at, credit, others;
} Search;

/* Goes through one part of a scan, until it ends or the credit is spent. It may leave an exception. */
static void search_part(Search *search, PyObject *pairs) {
    Source source = source_of(pairs);
    while (search->credit >= 0 && take_pair(&source)) {
        int is_other = 1;
        for (; search->at < PyList_GET_SIZE(search->keys); search->at++, search->credit += GET_STEPS) {
            int order = compare(cell_of(PyList_GET_ITEM(search->keys, search->at)), source.key);
            if (order > 0) break;
            if (order < 0) continue;
            PyObject *record = source.record_object ? Py_NewRef(source.record_object) : object_of(source.record);
            if (!record || PyList_SetItem(search->found, search->at, record) < 0) goto end;
            is_other = 0;
        }
        search->others += is_other;
        search->credit = Py_MIN(search->credit - 1 - source.record.size / STEP_BYTES, CREDIT_STEPS_MAX);
    }
end:
    Py_XDECREF(source.key_object), Py_XDECREF(source.record_object);
}

static PyObject *find_records(PyObject *module, PyObject *arguments) {
    PyObject *scans, *keys, *pairs;
    if (!PyArg_ParseTuple(arguments, "OO!", &scans, &PyList_Type, &keys) || !has_cells(keys, 0, 0)) return NULL;
    if (!PyIter_Check(scans)) return PyErr_Format(PyExc_TypeError, "the scans are an iterator");
    Py_ssize_t count = PyList_GET_SIZE(keys);
    Search search = {keys, PyList_New(count), .credit = GET_STEPS + SEEK_STEPS};
    if (!search.found) return NULL;
    for (Py_ssize_t each = 0; each < count; each++) PyList_SET_ITEM(search.found, each, Py_NewRef(Py_None));
    while (search.credit >= 0 && !PyErr_Occurred() && (pairs = PyIter_Next(scans))) {
        search.credit -= SEEK_STEPS;
        if (PyIter_Check(pairs)) search_part(&search, pairs);
        else PyErr_SetString(PyExc_TypeError, "the pairs are an iterator");
        Py_DECREF(pairs);
    }
    int has_given_up = search.credit < 0;
    if (PyErr_Occurred() || (has_given_up && PyList_SetSlice(search.found, search.at, count, NULL) < 0)) return Py_DECREF(search.found), NULL;
    return Py_BuildValue("NO", search.found, has_given_up || search.others ? Py_False : Py_True);
}

/* Takes the item's reference. Returns 0 with an exception set if it fails, or if the item is NULL. */
static int append_new(PyObject *list, PyObject *item) {
    int is_appended = item && PyList_Append(list, item) == 0;
    Py_XDECREF(item);
    return is_appended;
}

static PyObject *joined(Cell head, Cell middle, Cell tail) {
    PyObject *all = PyBytes_FromStringAndSize(NULL, head.size + middle.size + tail.size);
    if (all) put_bytes(put_bytes(put_bytes(bytes_of(all), head.data, head.size), middle.data, middle.size), tail.data, tail.size);
    return all;
}

static PyObject *merged(PyObject *old, PyObject *record) {
    static PyObject *merge;
    if (old == Py_None || !(bytes_of(old)[1] & DELETION)) return Py_NewRef(record);
    if (!merge) merge = imported("ourodb.storage.records.merge", "merge");
    return merge ? PyObject_CallFunctionObjArgs(merge, old, record, NULL) : NULL;
}

static PyObject *replace_records(PyObject *module, PyObject *arguments) {
    PyObject *keys, *records, *stored, *deleted, *moved;
    long long at_us;
    PyTypeObject *list = &PyList_Type;
    if (!PyArg_ParseTuple(arguments, "O!O!O!LSS", list, &keys, list, &records, list, &stored, &at_us, &deleted, &moved)) return NULL;
    Py_ssize_t count = PyList_GET_SIZE(keys), dead_bytes = 0;
    if (PyList_GET_SIZE(records) != count || PyList_GET_SIZE(stored) != count) return PyErr_Format(PyExc_ValueError, "each key has one record");
    if (!has_cells(keys, 0, 0) || !has_cells(records, 0, 1) || !has_cells(stored, TIMESTAMP_AT + 8, 1)) return NULL;
    PyObject *new_keys = PyList_New(0), *new_records = PyList_New(0), *old_keys = PyList_New(0), *old_records = PyList_New(0);
    for (Py_ssize_t at = 0; at < count && new_keys && new_records && old_keys && old_records; at++) {
        PyObject *key = PyList_GET_ITEM(keys, at), *given = PyList_GET_ITEM(records, at), *old = PyList_GET_ITEM(stored, at);
        PyObject *record = given == Py_None ? deleted : PyBytes_GET_SIZE(given) ? given : moved;
        if (old != Py_None) {
            if ((int64_t)get64(bytes_of(old) + TIMESTAMP_AT) >= at_us) continue;
            if (PyList_Append(old_keys, key) < 0 || PyList_Append(old_records, old) < 0) break;
            if (record != given) dead_bytes += Py_MAX(PyBytes_GET_SIZE(old) - PyBytes_GET_SIZE(record), 0);
        }
        if (PyList_Append(new_keys, key) < 0 || !append_new(new_records, merged(old, record))) break;
    }
    if (PyErr_Occurred()) return Py_XDECREF(new_keys), Py_XDECREF(new_records), Py_XDECREF(old_keys), Py_XDECREF(old_records), NULL;
    return Py_BuildValue("NNNNn", new_keys, new_records, old_keys, old_records, dead_bytes);
}

static PyObject *each_joined(Cell head, PyObject *middles, Cell tail) {
    PyObject *list = has_cells(middles, 0, 0) ? PyList_New(0) : NULL;
    for (Py_ssize_t at = 0; list && at < PyList_GET_SIZE(middles); at++) {
        if (!append_new(list, joined(head, cell_of(PyList_GET_ITEM(middles, at)), tail))) Py_CLEAR(list);
    }
    return list;
}

static PyObject *single_entries(PyObject *module, PyObject *arguments) {
    PyObject *keys, *records, *period, *time;
    if (!PyArg_ParseTuple(arguments, "O!O!SS", &PyList_Type, &keys, &PyList_Type, &records, &period, &time)) return NULL;
    PyObject *names = each_joined(cell_of(period), keys, cell_of(time));
    return names ? Py_BuildValue("NN", names, each_joined((Cell){(const uint8_t *)"\1", 1}, records, EMPTY)) : NULL;
}

/* Tombstones */

static int is_tombstone(Cell record) {
    if (record.size == TOMBSTONE_BYTES) return !record.data[1];
    return (record.size == MOVED_BYTES || record.size == BOTH_BYTES) && record.data[1] == DELETION;
}

static PyObject *skip_tombstones(PyObject *module, PyObject *arguments) {
    PyObject *pairs, *pair, *last = Py_None;
    Py_ssize_t most, count = 0;
    long long at_us = 0;
    if (!PyArg_ParseTuple(arguments, "On", &pairs, &most)) return NULL;
    if (!PyIter_Check(pairs)) return PyErr_Format(PyExc_TypeError, "the pairs are an iterator");
    Py_INCREF(last);
    while ((pair = PyIter_Next(pairs)) && is_pair(pair)) {
        Cell record = cell_of(PyTuple_GET_ITEM(pair, 1));
        if (count == most || !is_tombstone(record)) break;
        count++;
        at_us = Py_MAX(at_us, (int64_t)get64(record.data + TIMESTAMP_AT));
        Py_SETREF(last, Py_NewRef(PyTuple_GET_ITEM(pair, 0)));
        Py_DECREF(pair);
    }
    PyObject *result = PyErr_Occurred() ? NULL : Py_BuildValue("nLOO", count, at_us, last, pair ? PyTuple_GET_ITEM(pair, 0) : Py_None);
    Py_XDECREF(pair), Py_DECREF(last);
    return result;
}

static PyMethodDef functions[] = {
    {"encode_cells", encode_cells, METH_O},
    {"decode_cells", decode_cells, METH_VARARGS},
    {"encode_piece", encode_piece, METH_VARARGS},
    {"position_of", position_of, METH_O},
    {"key_of", key_of, METH_O},
    {"positions_in", positions_in, METH_VARARGS},
    {"records_in", records_in, METH_VARARGS},
    {"is_ordered", is_ordered, METH_VARARGS},
    {"cut_piece", cut_piece, METH_VARARGS},
    {"copy_rows", copy_rows, METH_VARARGS},
    {"find_records", find_records, METH_VARARGS},
    {"replace_records", replace_records, METH_VARARGS},
    {"single_entries", single_entries, METH_VARARGS},
    {"skip_tombstones", skip_tombstones, METH_VARARGS},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.storage.records.pieces", NULL, -1, functions};

PyMODINIT_FUNC PyInit_pieces(void) { return PyModule_Create(&definition); }
