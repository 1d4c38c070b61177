/* usual.py in C: that module says what each name means. */

#include "native.h"

/* cql/wire/frames.py and cql/wire/codes.py */
enum { VERSION_AT, FLAGS_AT, STREAM_AT, OPCODE_AT = 4, LENGTH_AT, HEADER_BYTES = 9 };
enum { RESULT = 0x08, RESULT_VOID = 1, VOID_BYTES = 4 };

static PyObject *no_flags;

static PyObject *misused(void) { return PyErr_Format(PyExc_TypeError, "see the arguments in usual.py"); }

/* Returns 0 with an exception. */
static int append_envelope(PyObject *envelopes, const uint8_t *header, PyObject *opcode) {
    PyObject *envelope = PyTuple_New(5);
    int is_appended = envelope && fill(envelope, 0, PyLong_FromLong(get16(header + STREAM_AT))) &&
                      fill(envelope, 1, Py_NewRef(opcode)) && fill(envelope, 2, Py_NewRef(no_flags)) &&
                      fill(envelope, 3, PyBytes_FromStringAndSize((const char *)header + HEADER_BYTES, get32(header + LENGTH_AT))) &&
                      fill(envelope, 4, Py_NewRef(Py_None)) && append_to(envelopes, envelope) == 0;
    Py_XDECREF(envelope);
    return is_appended;
}

static PyObject *take_expected(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    if (count != 6 || !PyBytes_Check(arguments[0]) || !PyAnySet_Check(arguments[3]) || !PyList_Check(arguments[5])) return misused();
    int64_t size = PyBytes_GET_SIZE(arguments[0]), offset, version_byte, body_bytes_max;
    if (!read_number(arguments[1], 0, INT64_MAX, &offset) || !read_number(arguments[2], -1, UINT8_MAX, &version_byte) ||
        !read_number(arguments[4], 0, INT64_MAX, &body_bytes_max))
        return NULL;
    PyObject *opcode = NULL;
    for (int last_opcode = -1; size - offset >= HEADER_BYTES;) {
        const uint8_t *header = bytes_of(arguments[0]) + offset;
        int64_t length = get32(header + LENGTH_AT);
        if (header[VERSION_AT] != version_byte || header[FLAGS_AT] || header[STREAM_AT] & 0x80) break;
        if (length > body_bytes_max || length > size - offset - HEADER_BYTES) break;
        if (header[OPCODE_AT] != last_opcode) {
            Py_XSETREF(opcode, PyLong_FromLong(last_opcode = header[OPCODE_AT]));
            if (!opcode || PySet_Contains(arguments[3], opcode) != 1) break;
        }
        if (!append_envelope(arguments[5], header, opcode)) break;
        offset += HEADER_BYTES + length;
    }
    Py_XDECREF(opcode);
    return PyErr_Occurred() ? NULL : PyLong_FromLongLong(offset);
}

/* Returns the address of the body, or NULL with an exception. */
static uint8_t *put_header(uint8_t *at, int64_t version_byte, PyObject *stream, Py_ssize_t length) {
    int64_t number;
    if (!read_number(stream, INT16_MIN, INT16_MAX, &number)) return NULL;
    at[VERSION_AT] = (uint8_t)version_byte;
    at[FLAGS_AT] = 0;
    put16(at + STREAM_AT, (uint16_t)number);
    at[OPCODE_AT] = RESULT;
    return put32(at + LENGTH_AT, (uint32_t)length);
}

static PyObject *result(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    int64_t version_byte;
    if (count != 4 || !PyBytes_Check(arguments[2]) || !PyBytes_Check(arguments[3])) return misused();
    if (!read_number(arguments[0], 0, UINT8_MAX, &version_byte)) return NULL;
    Py_ssize_t head_size = PyBytes_GET_SIZE(arguments[2]), rest_size = PyBytes_GET_SIZE(arguments[3]);
    if (head_size + rest_size > UINT32_MAX) return out_of_range();
    PyObject *envelope = PyBytes_FromStringAndSize(NULL, HEADER_BYTES + head_size + rest_size);
    uint8_t *body = envelope ? put_header(bytes_of(envelope), version_byte, arguments[1], head_size + rest_size) : NULL;
    if (body) put_bytes(put_bytes(body, bytes_of(arguments[2]), head_size), bytes_of(arguments[3]), rest_size);
    else Py_CLEAR(envelope);
    return envelope;
}

static PyObject *voids(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    int64_t version_byte;
    if (count != 2 || !PyList_Check(arguments[1])) return misused();
    if (!read_number(arguments[0], 0, UINT8_MAX, &version_byte)) return NULL;
    PyObject *joined = PyBytes_FromStringAndSize(NULL, PyList_GET_SIZE(arguments[1]) * (HEADER_BYTES + VOID_BYTES));
    for (Py_ssize_t index = 0; joined && index < PyList_GET_SIZE(arguments[1]); index++) {
        PyObject *request = PyList_GET_ITEM(arguments[1], index);
        if (!PyTuple_Check(request) || !PyTuple_GET_SIZE(request) || !PyLong_Check(PyTuple_GET_ITEM(request, 0)))
            return Py_DECREF(joined), misused();
        uint8_t *header = bytes_of(joined) + index * (HEADER_BYTES + VOID_BYTES);
        uint8_t *body = put_header(header, version_byte, PyTuple_GET_ITEM(request, 0), VOID_BYTES);
        if (body) put32(body, RESULT_VOID);
        else Py_CLEAR(joined);
    }
    return joined;
}

static PyMethodDef functions[] = {
    {"take_expected", (PyCFunction)(void (*)(void))take_expected, METH_FASTCALL},
    {"result", (PyCFunction)(void (*)(void))result, METH_FASTCALL},
    {"voids", (PyCFunction)(void (*)(void))voids, METH_FASTCALL},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.cql.wire.usual", NULL, -1, functions};

PyMODINIT_FUNC PyInit_usual(void) { return (no_flags = PyLong_FromLong(0)) ? PyModule_Create(&definition) : NULL; }
