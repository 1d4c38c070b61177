/* Cuts the rows of a CQL result into columns; see columns.py. */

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

/* Copies rows that ``measure`` has checked. */
static void fill(const uint8_t *at, Py_ssize_t rows, Py_ssize_t width, Column *columns) {
    for (Py_ssize_t row = 0; row < rows; row++) {
        for (Column *column = columns; column < columns + width; column++) {
            int32_t length = (int32_t)get32(at);
            at += 4;
            column->lengths = put_bytes(column->lengths, (const uint8_t *)&length, 4);
            if (length <= 0) continue;
            column->cells = put_bytes(column->cells, at, length);
            at += length;
        }
    }
}

static PyObject *cut(PyObject *module, PyObject *arguments) {
    PyObject *body;
    Py_ssize_t rows, width;
    if (!PyArg_ParseTuple(arguments, "Snn", &body, &rows, &width)) return NULL;
    const uint8_t *start = bytes_of(body);
    Py_ssize_t size = PyBytes_GET_SIZE(body);
    if (rows < 0 || width < 1 || rows > size / 4 / width) return misfit();
    Column *columns = PyMem_Calloc((size_t)width, sizeof(Column));
    if (columns == NULL) return PyErr_NoMemory();
    PyObject *result = measure(start, start + size, rows, width, columns) ? allot(rows, width, columns) : misfit();
    if (result != NULL) fill(start, rows, width, columns);
    PyMem_Free(columns);
    return result;
}

static PyMethodDef functions[] = {{"cut", cut, METH_VARARGS, NULL}, {NULL}};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.sql.columns", NULL, 0, functions};

PyMODINIT_FUNC PyInit_columns(void) { return PyModuleDef_Init(&definition); }
