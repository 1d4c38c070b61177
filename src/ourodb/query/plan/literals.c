/* literals.py in C: that module says what each name means. */

#include "native.h"

#include <float.h>

typedef const uint8_t *Place;

static PyObject *bytes_between(Place start, Place end) {
    return PyBytes_FromStringAndSize((const char *)start, end - start);
}

/* --- Characters --- */

enum { BEFORE = 1, AFTER = 2, WORD = 4, DIGIT = 8, HEX = 16 };
static uint8_t classes[256], digit_values[256];

static void classify(const char *characters, int class) {
    for (; *characters; characters++) classes[(uint8_t)*characters] |= (uint8_t)class;
}

static void classify_all(void) {
    classify(" \t\r\n(,=", BEFORE);
    classify(" \t\r\n),;", AFTER);
    classify("0123456789", WORD | HEX | DIGIT);
    classify("abcdefABCDEF", WORD | HEX);
    classify("ghijklmnopqrstuvwxyzGHIJKLMNOPQRSTUVWXYZ_.+-", WORD);
    for (uint8_t i = 0; i < 16; i++)
        digit_values[(uint8_t)"0123456789abcdef"[i]] = digit_values[(uint8_t)"0123456789ABCDEF"[i]] = i;
}

/* Where the characters of this class end. */
static Place skip(Place at, Place end, int class) {
    while (at < end && classes[*at] & class) at++;
    return at;
}

/* Whether the characters are this word, which is in lower case, in any case. */
static int is_word(Place at, Place end, const char *word) {
    for (; at < end && *word; at++, word++)
        if (Py_TOLOWER(*at) != *word) return 0;
    return at == end && !*word;
}

/* --- lift --- */

/* Where the string that begins here ends; NULL if it doesn't. */
static Place string_end(Place at, Place end) {
    while (at < end && *at == '\'') {
        if (!(at = memchr(at + 1, '\'', (size_t)(end - at - 1)))) return NULL;
        at++;
    }
    return at;
}

/* Where the number, blob, uuid, duration or boolean that begins here ends; NULL if it is none. */
static Place word_end(Place at, Place end) {
    Place after = skip(at, end, WORD), first = at + (*at == '-');
    int is_number = first < after && classes[*first] & DIGIT;
    int is_uuid = after - at > 8 && at[8] == '-' && skip(at, after, HEX) == at + 8;
    return is_number || is_uuid || is_word(at, after, "true") || is_word(at, after, "false") ? after : NULL;
}

static PyObject *lift(PyObject *module, PyObject *text) {
    if (!PyBytes_Check(text)) return PyErr_Format(PyExc_TypeError, "a text is bytes");
    Place start = bytes_of(text), at = start, end = start + PyBytes_GET_SIZE(text);
    uint8_t *shape = PyMem_Malloc((size_t)(end - start) + 1), *to = shape;
    PyObject *literals = shape ? PyList_New(0) : PyErr_NoMemory();
    while (literals && at < end) {
        if (!(classes[*to++ = *at++] & BEFORE) || at == end) continue;
        Place after = *at == '\'' ? string_end(at, end) : word_end(at, end);
        if (!after || (after < end && !(classes[*after] & AFTER))) continue;
        if (at - start >= 6 && is_word(at - 6, at, "limit ")) continue;
        PyObject *literal = bytes_between(at, after);
        if (!literal || PyList_Append(literals, literal) < 0) Py_CLEAR(literals);
        Py_XDECREF(literal);
        *to++ = '?';
        at = after;
    }
    PyObject *result = literals ? Py_BuildValue("y#N", shape, (Py_ssize_t)(to - shape), literals) : NULL;
    PyMem_Free(shape);
    return result;
}

/* --- Values ---
 *
 * Each of these returns the value of a literal, which isn't empty. It returns NULL without an exception for whatever
 * isn't plainly right: the marker's function then decides.
 */

typedef PyObject *Convert(Place at, Place end, int size);

/* The last bytes of a number. */
static PyObject *big_endian(uint64_t number, int size) {
    uint8_t bytes[8];
    return bytes_between(bytes + 8 - size, put64(bytes, number));
}

static PyObject *integer_of(Place at, Place end, int size) {
    int is_negative = *at == '-';
    uint64_t number = 0;
    at += is_negative;
    if (at == end || end - at > 19 || skip(at, end, DIGIT) != end) return NULL;
    while (at < end) number = 10 * number + digit_values[*at++];
    return number >> (8 * size - 1) ? NULL : big_endian(is_negative ? -number : number, size);
}

static PyObject *floating_of(Place at, Place end, int size) {
    char *after;
    if (!(classes[at[*at == '-']] & DIGIT)) return NULL;
    union { double number; uint64_t bits; } wide = {PyOS_string_to_double((const char *)at, &after, NULL)};
    if ((Place)after != end || PyErr_Occurred()) return NULL;
    if (size == 8) return big_endian(wide.bits, size);
    if (wide.number > FLT_MAX || wide.number < -FLT_MAX) return NULL;
    union { float number; uint32_t bits; } narrow = {(float)wide.number};
    return big_endian(narrow.bits, size);
}

static PyObject *boolean_of(Place at, Place end, int size) {
    int is_true = is_word(at, end, "true");
    return is_true || is_word(at, end, "false") ? big_endian((uint64_t)is_true, size) : NULL;
}

/* Whether the digits are all hexadecimal. There is an even number of them. */
static int put_hex(uint8_t *to, Place at, Place end) {
    int all = HEX;
    for (; at < end; at += 2) {
        all &= classes[at[0]] & classes[at[1]];
        *to++ = (uint8_t)(digit_values[at[0]] << 4 | digit_values[at[1]]);
    }
    return all;
}

static PyObject *blob_of(Place at, Place end, int size) {
    if ((end - at) % 2 || !is_word(at, at + 2, "0x")) return NULL;
    PyObject *value = PyBytes_FromStringAndSize(NULL, (end - at) / 2 - 1);
    if (value && !put_hex(bytes_of(value), at + 2, end)) Py_CLEAR(value);
    return value;
}

static PyObject *uuid_of(Place at, Place end, int size) {
    static const int group_bytes[] = {4, 2, 2, 2, 6};
    uint8_t value[16], *to = value;
    if (end - at != 36) return NULL;
    for (int i = 0; i < 5; to += group_bytes[i++]) {
        if ((i && *at++ != '-') || !put_hex(to, at, at + 2 * group_bytes[i])) return NULL;
        at += 2 * group_bytes[i];
    }
    return bytes_between(value, to);
}

static PyObject *timeuuid_of(Place at, Place end, int size) {
    return end - at == 36 && at[14] == '1' ? uuid_of(at, end, size) : NULL;
}

static PyObject *text_of(Place at, Place end, int size) {
    if (string_end(at, end) != end) return NULL;
    PyObject *value = PyBytes_FromStringAndSize(NULL, end - at - 2);
    if (!value) return NULL;
    uint8_t *start = bytes_of(value), *to = start, all = 0;
    for (at++; at < end - 1; at += 1 + (*at == '\'')) all |= *to++ = *at;
    if (all >= 0x80) {
        PyObject *decoded = PyUnicode_DecodeUTF8((const char *)start, to - start, NULL);
        if (!decoded) {
            PyErr_Clear();
            Py_CLEAR(value);
        }
        Py_XDECREF(decoded);
    }
    if (value) _PyBytes_Resize(&value, to - start);
    return value;
}

static PyObject *ascii_of(Place at, Place end, int size) {
    for (Place each = at; each < end; each++)
        if (*each >= 0x80) return NULL;
    return text_of(at, end, size);
}

static const struct {
    const char *name;
    Convert *convert;
    int size;
} types[] = {
    {"text", text_of}, {"int", integer_of, 4}, {"bigint", integer_of, 8}, {"blob", blob_of}, {"uuid", uuid_of},
    {"timestamp", integer_of, 8}, {"double", floating_of, 8}, {"boolean", boolean_of, 1}, {"timeuuid", timeuuid_of},
    {"float", floating_of, 4}, {"smallint", integer_of, 2}, {"tinyint", integer_of, 1}, {"ascii", ascii_of}, {NULL},
};

/* The value, or None. */
static PyObject *value_of(PyObject *literal, PyObject *conversion) {
    if (!PyBytes_Check(literal) || !PyTuple_Check(conversion) || PyTuple_GET_SIZE(conversion) != 2)
        return PyErr_Format(PyExc_TypeError, "see values_of in literals.py");
    const char *name = PyUnicode_AsUTF8(PyTuple_GET_ITEM(conversion, 0));
    if (!name) return NULL;
    int type = 0;
    while (types[type].name && strcmp(types[type].name, name)) type++;
    Place at = bytes_of(literal), end = at + PyBytes_GET_SIZE(literal);
    PyObject *value = types[type].name && at < end ? types[type].convert(at, end, types[type].size) : NULL;
    return value || PyErr_Occurred() ? value : PyObject_CallOneArg(PyTuple_GET_ITEM(conversion, 1), literal);
}

static PyObject *values_of(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    if (count != 2 || !PyList_Check(arguments[0]) || !PyTuple_Check(arguments[1]))
        return PyErr_Format(PyExc_TypeError, "see values_of in literals.py");
    PyObject *literals = arguments[0], *conversions = arguments[1];
    if (PyList_GET_SIZE(literals) != PyTuple_GET_SIZE(conversions)) Py_RETURN_NONE;
    PyObject *values = PyList_GetSlice(literals, 0, PY_SSIZE_T_MAX);
    for (Py_ssize_t i = 0; values && i < PyList_GET_SIZE(values); i++) {
        PyObject *value = value_of(PyList_GET_ITEM(values, i), PyTuple_GET_ITEM(conversions, i));
        if (!value || value == Py_None) {
            Py_DECREF(values);
            return value;
        }
        PyList_SetItem(values, i, value);
    }
    return values;
}

/* --- The module --- */

static PyMethodDef functions[] = {
    {"lift", lift, METH_O, NULL},
    {"values_of", (PyCFunction)(void (*)(void))values_of, METH_FASTCALL, NULL},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.query.plan.literals", NULL, -1, functions};

PyMODINIT_FUNC PyInit_literals(void) {
    classify_all();
    return PyModule_Create(&definition);
}
