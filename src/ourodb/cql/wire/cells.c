/* Turns the rows of a CQL result into columns, and sums cells; see cells.py. */

#include "native.h"

typedef struct {
    Py_ssize_t size;
    uint8_t *lengths; /* Where the next cell's length and bytes go. */
    uint8_t *cells;
} Column;

static PyObject *misfit(void) {
    PyErr_SetString(PyExc_ValueError, "the bytes aren't that many rows");
    return NULL;
}

/* Adds up the size of each column. Returns whether the rows end exactly where the body does. */
static int measure(const uint8_t *at, const uint8_t *end, Py_ssize_t rows, Py_ssize_t width, Column *columns) {
    for (Py_ssize_t row = 0; row < rows; row++) {
        for (Py_ssize_t place = 0; place < width; place++) {
            if (end - at < 4) return 0;
            int32_t length = (int32_t)get32(at);
            at += 4;
            if (length <= 0) continue;
            if (end - at < length) return 0;
            columns[place].size += length;
            at += length;
        }
    }
    return at == end;
}

/* Copies rows that ``measure`` has checked. */
static void transpose(const uint8_t *at, Py_ssize_t rows, Py_ssize_t width, Column *columns, uint8_t *to) {
    for (Column *column = columns; column < columns + width; column++) {
        column->lengths = to;
        column->cells = to + 4 * rows;
        to = column->cells + column->size;
    }
    for (Py_ssize_t row = 0; row < rows; row++) {
        for (Column *column = columns; column < columns + width; column++) {
            int32_t length = (int32_t)get32(at);
            column->lengths = put_bytes(column->lengths, at, 4);
            at += 4;
            if (length <= 0) continue;
            column->cells = put_bytes(column->cells, at, length);
            at += length;
        }
    }
}

static PyObject *transposed(PyObject *module, PyObject *arguments) {
    PyObject *body;
    Py_ssize_t rows, width;
    if (!PyArg_ParseTuple(arguments, "Snn", &body, &rows, &width)) return NULL;
    const uint8_t *start = bytes_of(body);
    Py_ssize_t size = PyBytes_GET_SIZE(body);
    if (rows < 0 || width < 1 || rows > size / 4 / width) return misfit();
    Column *columns = PyMem_Calloc((size_t)width, sizeof(Column));
    if (columns == NULL) return PyErr_NoMemory();
    PyObject *result = measure(start, start + size, rows, width, columns) ? PyBytes_FromStringAndSize(NULL, size) : misfit();
    if (result != NULL) transpose(start, rows, width, columns, bytes_of(result));
    PyMem_Free(columns);
    return result;
}

/* Adds a page in columns to the sizes, or else copies it. Returns its rows, or -1 with an exception. */
static Py_ssize_t take_page(PyObject *page, Py_ssize_t width, Column *columns, int copies) {
    int is_page = PyTuple_Check(page) && PyTuple_GET_SIZE(page) == 2 && PyLong_Check(PyTuple_GET_ITEM(page, 0)) &&
                  PyBytes_Check(PyTuple_GET_ITEM(page, 1));
    if (!is_page) return PyErr_Format(PyExc_TypeError, "a page is a number of rows and bytes"), -1;
    Py_ssize_t rows = PyLong_AsSsize_t(PyTuple_GET_ITEM(page, 0));
    if (rows < 0) return misfit(), -1;
    const uint8_t *at = bytes_of(PyTuple_GET_ITEM(page, 1)), *end = at + PyBytes_GET_SIZE(PyTuple_GET_ITEM(page, 1));
    for (Column *column = columns; column < columns + width; column++) {
        if (rows > (end - at) / 4) return misfit(), -1;
        const uint8_t *values = at + 4 * rows;
        uint8_t *lengths = column->lengths;
        int64_t size = 0;
        for (; at < values; at += 4) {
            int32_t length = (int32_t)get32(at);
            size += Py_MAX(length, 0);
            if (copies) lengths = put_bytes(lengths, (const uint8_t *)&length, 4);
        }
        if (size > end - at) return misfit(), -1;
        column->lengths = lengths;
        if (copies) column->cells = put_bytes(column->cells, at, (Py_ssize_t)size);
        else column->size += (Py_ssize_t)size;
        at += size;
    }
    return at == end ? rows : (misfit(), -1);
}

/* Makes the list of buffers, still unwritten, and points the columns at them. */
static PyObject *allot(Py_ssize_t rows, Py_ssize_t width, Column *columns) {
    PyObject *result = PyList_New(width);
    for (Py_ssize_t place = 0; result != NULL && place < width; place++) {
        PyObject *lengths = PyBytes_FromStringAndSize(NULL, 4 * rows);
        PyObject *cells = lengths == NULL ? NULL : PyBytes_FromStringAndSize(NULL, columns[place].size);
        PyObject *pair = cells == NULL ? NULL : PyTuple_Pack(2, lengths, cells);
        if (pair == NULL) {
            Py_CLEAR(result);
        } else {
            PyList_SET_ITEM(result, place, pair);
            columns[place].lengths = bytes_of(lengths);
            columns[place].cells = bytes_of(cells);
        }
        Py_XDECREF(lengths);
        Py_XDECREF(cells);
    }
    return result;
}

static PyObject *gather(PyObject *pages, Py_ssize_t width, Column *columns) {
    Py_ssize_t rows = 0;
    for (Py_ssize_t index = 0; index < PyTuple_GET_SIZE(pages); index++) {
        Py_ssize_t own = take_page(PyTuple_GET_ITEM(pages, index), width, columns, 0);
        if (own < 0) return NULL;
        if (width) rows += own;
    }
    PyObject *result = allot(rows, width, columns);
    for (Py_ssize_t index = 0; result != NULL && index < PyTuple_GET_SIZE(pages); index++) {
        take_page(PyTuple_GET_ITEM(pages, index), width, columns, 1);
    }
    return result;
}

static PyObject *gathered(PyObject *module, PyObject *arguments) {
    PyObject *given;
    Py_ssize_t width;
    if (!PyArg_ParseTuple(arguments, "On", &given, &width)) return NULL;
    width = Py_MAX(width, 0);
    Column *columns = PyMem_Calloc((size_t)width, sizeof(Column));
    PyObject *pages = columns == NULL ? PyErr_NoMemory() : PySequence_Tuple(given);
    PyObject *result = pages == NULL ? NULL : gather(pages, width, columns);
    Py_XDECREF(pages);
    PyMem_Free(columns);
    return result;
}

static PyObject *listed(PyObject *module, PyObject *arguments) {
    PyObject *lengths, *data;
    if (!PyArg_ParseTuple(arguments, "SS", &lengths, &data)) return NULL;
    if (PyBytes_GET_SIZE(lengths) % 4) return misfit();
    Py_ssize_t count = PyBytes_GET_SIZE(lengths) / 4;
    const char *at = PyBytes_AS_STRING(data), *end = at + PyBytes_GET_SIZE(data);
    PyObject *cells = PyList_New(count);
    for (Py_ssize_t index = 0; cells != NULL && index < count; index++) {
        int32_t length;
        memcpy(&length, bytes_of(lengths) + 4 * index, 4);
        PyObject *cell = length < 0 ? Py_NewRef(Py_None) : length > end - at ? misfit() : PyBytes_FromStringAndSize(at, length);
        if (cell == NULL) {
            Py_CLEAR(cells);
        } else {
            PyList_SET_ITEM(cells, index, cell);
            at += Py_MAX(length, 0);
        }
    }
    if (cells == NULL || at == end) return cells;
    Py_DECREF(cells);
    return misfit();
}

/* Adds a number, whose reference it takes, to the sum of a prefix. Returns 0 with an exception set if it fails. */
static int add(PyObject *found, const uint8_t *prefix, Py_ssize_t skipped, PyObject *number) {
    PyObject *key = number == NULL ? NULL : PyBytes_FromStringAndSize((const char *)prefix, skipped);
    PyObject *before = key == NULL ? NULL : PyDict_GetItem(found, key);
    if (before != NULL) Py_SETREF(number, PyNumber_Add(before, number));
    int is_added = key != NULL && number != NULL && PyDict_SetItem(found, key, number) == 0;
    Py_XDECREF(key);
    Py_XDECREF(number);
    return is_added;
}

/* Neighbours with one prefix are added in 64 bits, for as long as that holds their sum. Returns as ``add``. */
static int add_all(PyObject *found, PyObject *cells, Py_ssize_t skipped) {
    const uint8_t *prefix = NULL;
    int64_t pending = 0;
    for (Py_ssize_t index = 0; index < PyTuple_GET_SIZE(cells); index++) {
        PyObject *cell = PyTuple_GET_ITEM(cells, index);
        if (!PyBytes_Check(cell)) return PyErr_Format(PyExc_TypeError, "cells are bytes"), 0;
        if (skipped < 0 || PyBytes_GET_SIZE(cell) < skipped) {
            return PyErr_Format(PyExc_ValueError, "a cell is shorter than its prefix"), 0;
        }
        const uint8_t *digits = bytes_of(cell) + skipped;
        Py_ssize_t size = PyBytes_GET_SIZE(cell) - skipped;
        if (prefix != NULL && 0 < size && size <= 8 && memcmp(prefix, bytes_of(cell), (size_t)skipped) == 0) {
            int64_t number = (int8_t)digits[0], total;
            for (Py_ssize_t place = 1; place < size; place++) number = number * 256 + digits[place];
            if (!__builtin_add_overflow(pending, number, &total)) {
                pending = total;
                continue;
            }
        }
        if (pending && !add(found, prefix, skipped, PyLong_FromLongLong(pending))) return 0;
        prefix = bytes_of(cell);
        pending = 0;
        if (!add(found, prefix, skipped, _PyLong_FromByteArray(digits, (size_t)size, 0, 1))) return 0;
    }
    return !pending || add(found, prefix, skipped, PyLong_FromLongLong(pending));
}

static PyObject *sums(PyObject *module, PyObject *arguments) {
    PyObject *given;
    Py_ssize_t skipped;
    if (!PyArg_ParseTuple(arguments, "On", &given, &skipped)) return NULL;
    PyObject *cells = PySequence_Tuple(given), *found = cells == NULL ? NULL : PyDict_New();
    if (found != NULL && !add_all(found, cells, skipped)) Py_CLEAR(found);
    Py_XDECREF(cells);
    return found;
}

static PyMethodDef functions[] = {
    {"transposed", transposed, METH_VARARGS, NULL},
    {"gathered", gathered, METH_VARARGS, NULL},
    {"listed", listed, METH_VARARGS, NULL},
    {"sums", sums, METH_VARARGS, NULL},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.cql.wire.cells", NULL, 0, functions};

PyMODINIT_FUNC PyInit_cells(void) { return PyModuleDef_Init(&definition); }
