/* recent.py in C: that module says what each name means. */

#include "native.h"

/* storage/records/record.py */
enum { UNIFORM = 0x01, MARKER = 0x02, LEAST_AT = 2, GREATEST_AT = 10, COUNT_AT = 18, IDS_AT = 20 };

/* The bit of a greater column id doesn't fit into an int64_t. */
enum { SMALL_ID_MAX = 61 };

static PyObject *parts_of;
static uint32_t crc_steps[256];

static PyObject *misused(void) { return PyErr_Format(PyExc_TypeError, "see the arguments in recent.py"); }

/* -1 unless the row is plain, and has small column ids. */
static int64_t plain_parts(const uint8_t *row, Py_ssize_t size) {
    Py_ssize_t end = IDS_AT + 2 * get16(row + COUNT_AT);
    if ((row[1] & ~MARKER) != UNIFORM || size < end) return -1;
    int64_t parts = row[1] & MARKER ? 1 : 0;
    for (Py_ssize_t at = IDS_AT; at < end; at += 2) {
        if (get16(row + at) > SMALL_ID_MAX) return -1;
        parts |= (int64_t)2 << get16(row + at);
    }
    return parts;
}

static PyObject *summary_of(PyObject *module, PyObject *record) {
    if (!PyBytes_Check(record)) return misused();
    if (PyBytes_GET_SIZE(record) < IDS_AT) return out_of_range();
    const uint8_t *row = bytes_of(record);
    int64_t parts = plain_parts(row, PyBytes_GET_SIZE(record));
    int64_t least = (int64_t)get64(row + LEAST_AT), greatest = (int64_t)get64(row + GREATEST_AT);
    PyObject *summary = PyTuple_New(3);
    int is_whole = summary && fill(summary, 0, parts < 0 ? PyObject_CallOneArg(parts_of, record) : PyLong_FromLongLong(parts)) &&
                   fill(summary, 1, PyLong_FromLongLong(least)) &&
                   fill(summary, 2, least == greatest ? Py_NewRef(PyTuple_GET_ITEM(summary, 1)) : PyLong_FromLongLong(greatest));
    if (!is_whole) Py_CLEAR(summary);
    return summary;
}

/* For a short key this is faster than a call of the library. Source: RFC 1952, section 8. */
static uint32_t crc32_of(PyObject *key) {
    uint32_t crc = UINT32_MAX;
    for (Py_ssize_t at = 0; at < PyBytes_GET_SIZE(key); at++) crc = crc_steps[(uint8_t)crc ^ bytes_of(key)[at]] ^ crc >> 8;
    return ~crc;
}

static PyObject *overtakes(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    if (count != 4 || !PyBytes_Check(arguments[1]) || !PyBytes_Check(arguments[2]) || !PyBool_Check(arguments[3])) return misused();
    if (PyBytes_GET_SIZE(arguments[2]) < COUNT_AT) return out_of_range();
    Py_buffer recent;
    if (PyObject_GetBuffer(arguments[0], &recent, PyBUF_WRITABLE) < 0) return NULL;
    uint32_t slots = (uint32_t)(recent.len / 8);
    if (recent.itemsize != 8 || !slots) return PyBuffer_Release(&recent), misused();
    const uint8_t *row = bytes_of(arguments[2]);
    int64_t *slot = (int64_t *)recent.buf + crc32_of(arguments[1]) % slots, before = *slot;
    if (arguments[3] == Py_True) *slot = Py_MAX(before, (int64_t)get64(row + GREATEST_AT));
    PyBuffer_Release(&recent);
    return Py_NewRef((int64_t)get64(row + LEAST_AT) > before ? Py_True : Py_False);
}

static PyMethodDef functions[] = {
    {"summary_of", summary_of, METH_O},
    {"overtakes", (PyCFunction)(void (*)(void))overtakes, METH_FASTCALL},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.storage.write.recent", NULL, -1, functions};

PyMODINIT_FUNC PyInit_recent(void) {
    for (uint32_t byte = 0; byte < 256; byte++) {
        uint32_t crc = byte;
        for (int bit = 0; bit < 8; bit++) crc = crc >> 1 ^ (crc & 1 ? 0xEDB88320u : 0);
        crc_steps[byte] = crc;
    }
    parts_of = imported("ourodb.storage.records.record", "parts_of");
    return parts_of ? PyModule_Create(&definition) : NULL;
}
