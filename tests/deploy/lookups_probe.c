/* One site of each kind, for test_lookups.py. The caller keeps to one name for each between two resets. */

#include "lookups.h"

static Site sites[3];

static PyObject *reset(PyObject *module, PyObject *nothing) {
    memset(sites, 0, sizeof sites);
    Py_RETURN_NONE;
}

static PyObject *global(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    return global_at(&sites[0], args[0], args[1]);
}

static PyObject *attribute(PyObject *module, PyObject *const *args, Py_ssize_t count) {
    return attribute_at(&sites[1], args[0], args[1]);
}

/* call(name, object, *arguments, **keywords) */
static PyObject *call(PyObject *module, PyObject *const *args, Py_ssize_t count, PyObject *keywords) {
    return call_at(&sites[2], args[0], (PyObject **)args + 1, count - 1, keywords);
}

static PyMethodDef functions[] = {
    {"reset", reset, METH_NOARGS, NULL},
    {"global_", (PyCFunction)(void (*)(void))global, METH_FASTCALL, NULL},
    {"attribute", (PyCFunction)(void (*)(void))attribute, METH_FASTCALL, NULL},
    {"call", (PyCFunction)(void (*)(void))call, METH_FASTCALL | METH_KEYWORDS, NULL},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "lookups_probe", NULL, -1, functions};

PyMODINIT_FUNC PyInit_lookups_probe(void) { return PyModule_Create(&definition); }
