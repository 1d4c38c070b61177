/* What the modules in C share: big-endian numbers at any alignment, and imports.
 *
 * Each of these modules has a twin in Python of the same name, which documents it and is its oracle in the tests.
 */

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdint.h>
#include <string.h>

static inline uint16_t get16(const uint8_t *at) { return (uint16_t)(at[0] << 8 | at[1]); }
static inline uint32_t get32(const uint8_t *at) { return (uint32_t)get16(at) << 16 | get16(at + 2); }
static inline uint64_t get64(const uint8_t *at) { return (uint64_t)get32(at) << 32 | get32(at + 4); }

/* Whether it is a tuple of a key and a record. If not, an exception is set. */
static inline int is_pair(PyObject *pair) {
    int is_right = PyTuple_Check(pair) && PyTuple_GET_SIZE(pair) == 2 && PyBytes_Check(PyTuple_GET_ITEM(pair, 0)) &&
                   PyBytes_Check(PyTuple_GET_ITEM(pair, 1));
    if (!is_right) PyErr_SetString(PyExc_TypeError, "a pair is a tuple of two bytes");
    return is_right;
}

/* Each of these returns the address after what it has written. */

static inline uint8_t *put16(uint8_t *at, uint16_t value) {
    at[0] = (uint8_t)(value >> 8);
    at[1] = (uint8_t)value;
    return at + 2;
}

static inline uint8_t *put32(uint8_t *at, uint32_t value) {
    return put16(put16(at, (uint16_t)(value >> 16)), (uint16_t)value);
}

static inline uint8_t *put64(uint8_t *at, uint64_t value) {
    return put32(put32(at, (uint32_t)(value >> 32)), (uint32_t)value);
}

static inline uint8_t *put_bytes(uint8_t *at, const uint8_t *from, Py_ssize_t size) {
    /* Most cells are numbers, and a constant size needs no call. */
    if (size == 4) memcpy(at, from, 4);
    else if (size == 8) memcpy(at, from, 8);
    else memcpy(at, from, (size_t)size);
    return at + size;
}

static inline uint8_t *bytes_of(PyObject *bytes) { return (uint8_t *)PyBytes_AS_STRING(bytes); }

/* A name of a module in Python; NULL with an exception, also if there was one before. */
static inline PyObject *imported(const char *module_name, const char *name) {
    PyObject *module = PyErr_Occurred() ? NULL : PyImport_ImportModule(module_name);
    PyObject *found = module ? PyObject_GetAttrString(module, name) : NULL;
    Py_XDECREF(module);
    return found;
}
