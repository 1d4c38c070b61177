/* The loops over all keys and records of a scan or a batch. pairs.py documents them. */

#include "native.h"

#include <stddef.h>

/* storage/records/record.py and storage/records/keys.py */
enum { ROW_FORMAT = 1, UNIFORM = 1, MARKER = 2, HEAD_BYTES = 18, ROW = 0x40 };

static int forward_traverse(PyObject *object, visitproc visit, void *arg) {
    for (int index = 0; index < HELD; index++) Py_VISIT(((Forward *)object)->held[index]);
    return 0;
}

static void forward_dealloc(PyObject *object) {
    PyObject_GC_UnTrack(object);
    if (((Forward *)object)->weak_references) PyObject_ClearWeakRefs(object);
    forward_clear(object);
    Py_TYPE(object)->tp_free(object);
}

/* Takes the references of the key and the value. As `zip` does, it fills the last pair again if nobody has kept that. */
static PyObject *pair_of(PyObject **last, PyObject *key, PyObject *value) {
    if (*last && Py_REFCNT(*last) == 1) {
        Py_DECREF(PyTuple_GET_ITEM(*last, 0));
        Py_DECREF(PyTuple_GET_ITEM(*last, 1));
        ((PyTupleObject *)*last)->ob_hash = -1;
    } else {
        Py_XSETREF(*last, PyTuple_New(2));
        if (!*last) return Py_DECREF(key), Py_DECREF(value), NULL;
    }
    PyTuple_SET_ITEM(*last, 0, key);
    PyTuple_SET_ITEM(*last, 1, value);
    return Py_NewRef(*last);
}

static PyObject *forward_next(PyObject *object) {
    Forward *self = (Forward *)object;
    PyObject *value = forward_value(self), *key = value ? forward_key(self) : NULL;
    if (key) return pair_of(&self->held[PAIR], key, value);
    Py_XDECREF(value);
    forward_clear(object);
    return NULL;
}

/* Ends the scan and raises an exception of this class, as a generator does. */
static PyObject *forward_throw(PyObject *object, PyObject *kind) {
    forward_clear(object);
    PyErr_SetNone(kind);
    return NULL;
}

static PyMethodDef forward_methods[] = {{"throw", forward_throw, METH_O}, {NULL}};

static PyTypeObject ForwardType = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = FORWARD_NAME,
    .tp_basicsize = sizeof(Forward),
    .tp_flags = Py_TPFLAGS_DEFAULT | Py_TPFLAGS_HAVE_GC,
    .tp_dealloc = forward_dealloc,
    .tp_traverse = forward_traverse,
    .tp_clear = forward_clear,
    .tp_iter = PyObject_SelfIter,
    .tp_iternext = forward_next,
    .tp_methods = forward_methods,
    .tp_weaklistoffset = offsetof(Forward, weak_references),
};

static PyObject *method_names[ITERATOR];

static PyObject *forward(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    if (count != 5) return PyErr_Format(PyExc_TypeError, "forward takes iterator, start, end, seek and ended");
    Forward *self = (Forward *)ForwardType.tp_alloc(&ForwardType, 0);
    for (int index = 0; self && index < PAIR; index++) {
        self->held[index] = index < ITERATOR ? PyObject_GetAttr(args[0], method_names[index]) : Py_NewRef(args[index - ITERATOR]);
        if (!self->held[index]) Py_CLEAR(self);
    }
    return (PyObject *)self;
}

static PyObject *put_each(PyObject *module, PyObject *arguments) {
    PyObject *target, *keys, *records;
    if (!PyArg_ParseTuple(arguments, "OO!O!", &target, &PyList_Type, &keys, &PyList_Type, &records)) return NULL;
    if (PyList_GET_SIZE(keys) != PyList_GET_SIZE(records)) return PyErr_Format(PyExc_ValueError, "each key has one record");
    for (Py_ssize_t at = 0; at < Py_MIN(PyList_GET_SIZE(keys), PyList_GET_SIZE(records)); at++) {
        if (PyObject_SetItem(target, PyList_GET_ITEM(keys, at), PyList_GET_ITEM(records, at)) < 0) return NULL;
    }
    Py_RETURN_NONE;
}

/* Appends (the key without its first bytes, record). Returns 0 with an exception set if it fails. */
static int append_write(PyObject *found, PyObject *key, Py_ssize_t skipped, PyObject *record) {
    PyObject *suffix = PyBytes_FromStringAndSize(PyBytes_AS_STRING(key) + skipped, PyBytes_GET_SIZE(key) - skipped);
    PyObject *write = suffix ? PyTuple_New(2) : NULL;
    if (!write) return Py_XDECREF(suffix), 0;
    PyTuple_SET_ITEM(write, 0, suffix);
    PyTuple_SET_ITEM(write, 1, Py_NewRef(record));
    /* Bytes are part of no cycle, so the collector needn't look. */
    PyObject_GC_UnTrack(write);
    int is_appended = PyList_Append(found, write) == 0;
    Py_DECREF(write);
    return is_appended;
}

static PyObject *take(PyObject *module, PyObject *arguments) {
    PyObject *pair, *pairs, *prefix, *found;
    Py_ssize_t most, room;
    if (!PyArg_ParseTuple(arguments, "OOSnnO!", &pair, &pairs, &prefix, &most, &room, &PyList_Type, &found)) return NULL;
    if (!PyIter_Check(pairs)) return PyErr_Format(PyExc_TypeError, "the pairs are an iterator");
    Py_ssize_t size = PyBytes_GET_SIZE(prefix);
    pair = pair == Py_None ? NULL : Py_NewRef(pair);
    while (pair) {
        if (!is_pair(pair)) return Py_DECREF(pair), NULL;
        PyObject *key = PyTuple_GET_ITEM(pair, 0), *record = PyTuple_GET_ITEM(pair, 1);
        if (PyBytes_GET_SIZE(key) < size || memcmp(bytes_of(key), bytes_of(prefix), (size_t)size)) break;
        if (!append_write(found, key, size, record)) return Py_DECREF(pair), NULL;
        room -= PyBytes_GET_SIZE(key) + PyBytes_GET_SIZE(record);
        Py_DECREF(pair);
        if (!(pair = PyIter_Next(pairs)) && PyErr_Occurred()) return NULL;
        if (--most <= 0 || room <= 0) break;
    }
    return Py_BuildValue("Nn", pair ? pair : Py_NewRef(Py_None), room);
}

static PyObject *joined_if_plain(PyObject *module, PyObject *writes) {
    if (!PyList_Check(writes)) return PyErr_Format(PyExc_TypeError, "the writes are a list");
    Py_ssize_t count = PyList_GET_SIZE(writes), size = 8 * count;
    for (Py_ssize_t index = 0; index < count; index++) {
        PyObject *write = PyList_GET_ITEM(writes, index);
        if (!is_pair(write)) return NULL;
        PyObject *suffix = PyTuple_GET_ITEM(write, 0), *record = PyTuple_GET_ITEM(write, 1);
        const uint8_t *head = bytes_of(record);
        if (!PyBytes_GET_SIZE(suffix) || bytes_of(suffix)[0] != ROW || PyBytes_GET_SIZE(record) < HEAD_BYTES) Py_RETURN_NONE;
        if (head[0] != ROW_FORMAT || (head[1] & ~MARKER) != UNIFORM || head[10] == 0x80) Py_RETURN_NONE;
        size += PyBytes_GET_SIZE(suffix) + PyBytes_GET_SIZE(record);
    }
    PyObject *joined = PyBytes_FromStringAndSize(NULL, size);
    if (!joined) return NULL;
    uint8_t *to = bytes_of(joined);
    for (Py_ssize_t index = 0; index < count; index++) {
        PyObject *write = PyList_GET_ITEM(writes, index);
        PyObject *suffix = PyTuple_GET_ITEM(write, 0), *record = PyTuple_GET_ITEM(write, 1);
        to = put32(put32(to, (uint32_t)PyBytes_GET_SIZE(suffix)), (uint32_t)PyBytes_GET_SIZE(record));
        to = put_bytes(to, bytes_of(suffix), PyBytes_GET_SIZE(suffix));
        to = put_bytes(to, bytes_of(record), PyBytes_GET_SIZE(record));
    }
    return joined;
}

static PyMethodDef functions[] = {
    {"forward", (PyCFunction)(void (*)(void))forward, METH_FASTCALL},
    {"put_each", put_each, METH_VARARGS},
    {"take", take, METH_VARARGS},
    {"joined_if_plain", joined_if_plain, METH_O},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.storage.engine.pairs", NULL, -1, functions};

PyMODINIT_FUNC PyInit_pairs(void) {
    static const char *const names[] = {[KEY_OF] = "key", [VALUE_OF] = "value", [STEP] = "next"};
    for (int index = 0; index < ITERATOR; index++) {
        if (!(method_names[index] = PyUnicode_InternFromString(names[index]))) return NULL;
    }
    return PyType_Ready(&ForwardType) < 0 ? NULL : PyModule_Create(&definition);
}
