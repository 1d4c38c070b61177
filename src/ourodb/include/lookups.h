/* Inline caches for compiled modules: each look-up by a constant name remembers what it has found.
 *
 * mypyc searches a dict for each global, and a type's ancestors for each attribute of a class that it hasn't compiled.
 * A node that serves one request at a time finds none of these tables in the processor's caches. setup.py gives each
 * such place a Site. A site counts only while its dict or type is unchanged, so patches work as in the interpreter.
 *
 * Two things differ from Python's own look-up: a method in C is called without a check of the recursion's depth, as
 * compiled functions are, and a class's attribute ignores later changes of its metaclass and of its value's class.
 *
 * Source: PEP 659, "Specializing adaptive interpreter".
 */

#pragma once

#include <Python.h>
#include <structmember.h>

#include "shortcuts.h"

typedef enum {
    UNCACHED,
    IN_SLOT,       /* of the instance, at `offset` */
    BY_DESCRIPTOR, /* `found` computes it */
    BY_GETTER,     /* `get` computes it */
    IN_TYPE,       /* `found` is the value for all instances */
    BY_FUNCTION,   /* as BY_DESCRIPTOR, for a method in C with these `flags` */
    IN_CLASS,      /* `found` is an attribute of the object, which is a class */
    IN_MODULE,
} Place;

/* It holds no reference: its dict or type does, as long as the version stands. */
typedef struct {
    uint64_t version;
    Place place;
    union {
        int offset;
        int flags;
    };
    PyObject *found;
    union {
        PyCFunction function;
        getter get;
        int is_writable;
        PyObject *dict;
    };
} __attribute__((aligned(32))) Site;

#define AT_SITE(function, ...) ({ static Site site; function(&site, __VA_ARGS__); })

/* Versions. No site has the version 0, and a type without a version gives 1. */

/* Dicts have no versions of their own, so all that a site depends on share one. Modules rarely change their globals. */
SHARED_DATA uint64_t watched_changes = 1;

static inline uint64_t version_of_dict(PyObject *dict) { return watched_changes; }

SHARED int count_change(PyDict_WatchEvent event, PyObject *dict, PyObject *key, PyObject *value) {
    watched_changes++;
    return 0;
}

/* An interpreter has room for a few watchers only. */
SHARED int watch_dict(PyObject *dict) {
    static int watcher = -2;
    if (watcher == -2 && (watcher = PyDict_AddWatcher(count_change)) < 0) PyErr_Clear();
    return watcher >= 0 && PyDict_Watch(watcher, dict) == 0;
}

static inline uint64_t version_of_type(PyTypeObject *type) { return (uint64_t)type->tp_version_tag + 1; }

/* Filling */

static inline void note_in_dict(Site *site, PyObject *dict, PyObject *name) {
    PyObject *found = PyDict_GetItem(dict, name);
    if (!found || !watch_dict(dict)) *site = (Site){0};
    else *site = (Site){version_of_dict(dict), IN_MODULE, .found = found, .dict = dict};
}

static inline int is_descriptor(PyObject *object) { return Py_TYPE(object)->tp_descr_get != NULL; }

static inline void note_in_class(Site *site, PyTypeObject *class, PyObject *name) {
    static PyObject *hook;
    if (!hook && !(hook = PyUnicode_InternFromString("__getattribute__"))) PyErr_Clear();
    PyTypeObject *metaclass = Py_TYPE(class);
    if (!hook || _PyType_Lookup(metaclass, hook) != _PyType_Lookup(&PyType_Type, hook)) return;
    PyObject *found = _PyType_Lookup(metaclass, name) ? NULL : _PyType_Lookup(class, name);
    if (found && !is_descriptor(found) && class->tp_version_tag)
        *site = (Site){version_of_type(class), IN_CLASS, .found = found};
}

static inline void note_in_type(Site *site, PyTypeObject *type, PyObject *found) {
    int has_dict = type->tp_dictoffset != 0 || type->tp_flags & Py_TPFLAGS_MANAGED_DICT;
    PyTypeObject *kind = Py_TYPE(found);
    /* An instance's own dict comes before all but a data descriptor. */
    if (has_dict && !(kind->tp_descr_get && kind->tp_descr_set)) return;
    /* A class that has no __get__ could get one. */
    if (!kind->tp_descr_get && !(kind->tp_flags & Py_TPFLAGS_IMMUTABLETYPE)) return;
    site->found = found;
    site->place = kind->tp_descr_get ? BY_DESCRIPTOR : IN_TYPE;
    if (kind == &PyMemberDescr_Type && PyType_IsSubtype(type, PyDescr_TYPE(found))) {
        PyMemberDef *member = ((PyMemberDescrObject *)found)->d_member;
        if (member->type != T_OBJECT_EX || member->flags & ~READONLY) return;
        site->place = IN_SLOT;
        site->offset = member->offset;
        site->is_writable = !member->flags && type->tp_setattro == PyObject_GenericSetAttr;
    } else if (kind == &PyGetSetDescr_Type && PyType_IsSubtype(type, PyDescr_TYPE(found))) {
        PyGetSetDef *property = ((PyGetSetDescrObject *)found)->d_getset;
        if (!property->get || property->closure) return;
        site->place = BY_GETTER;
        site->get = property->get;
    } else if (kind == &PyMethodDescr_Type && PyType_IsSubtype(type, PyDescr_TYPE(found))) {
        PyMethodDef *method = ((PyMethodDescrObject *)found)->d_method;
        site->place = BY_FUNCTION;
        site->flags = method->ml_flags;
        site->function = method->ml_meth;
    }
}

SHARED __attribute__((cold)) void fill_site(Site *site, PyObject *object, PyObject *name) {
    PyTypeObject *type = Py_TYPE(object);
    PyObject *found = _PyType_Lookup(type, name);
    *site = (Site){type->tp_version_tag ? version_of_type(type) : 0, UNCACHED};
    if (!site->version) return;
    if (type == &PyModule_Type && !found) note_in_dict(site, PyModule_GetDict(object), name);
    else if (PyType_Check(object)) note_in_class(site, (PyTypeObject *)object, name);
    else if (found && type->tp_getattro == PyObject_GenericGetAttr) note_in_type(site, type, found);
}

static inline int is_current(const Site *site, PyObject *object) {
    if (site->place < IN_CLASS) return site->version == version_of_type(Py_TYPE(object));
    if (site->place == IN_CLASS) return PyType_Check(object) && site->version == version_of_type((PyTypeObject *)object);
    return PyModule_CheckExact(object) && PyModule_GetDict(object) == site->dict &&
           site->version == version_of_dict(site->dict);
}

/* Looking up. Each returns what mypyc's own call does. A name comes by its address, since a hit needn't fetch it. */

SHARED PyObject *global_at(Site *site, PyObject *globals, PyObject *const *name) {
    if (site->version == version_of_dict(globals)) return Py_NewRef(site->found);
    note_in_dict(site, globals, *name);
    return PyObject_GetItem(globals, *name);
}

static inline PyObject **slot_at(const Site *site, PyObject *object) { return (PyObject **)((char *)object + site->offset); }

static inline PyObject *found_at(const Site *site, PyObject *object, PyObject *const *name) {
    if (site->place == IN_SLOT) {
        if (*slot_at(site, object)) return Py_NewRef(*slot_at(site, object));
    } else if (site->place == BY_GETTER) {
        return site->get(object, NULL);
    } else if (site->place == BY_DESCRIPTOR || site->place == BY_FUNCTION) {
        if (is_descriptor(site->found)) {
            PyObject *descriptor = Py_NewRef(site->found);
            PyObject *value = Py_TYPE(descriptor)->tp_descr_get(descriptor, object, (PyObject *)Py_TYPE(object));
            Py_DECREF(descriptor);
            return value;
        }
    } else if (site->place != UNCACHED) {
        return Py_NewRef(site->found);
    }
    return PyObject_GetAttr(object, *name);
}

SHARED PyObject *any_attribute_at(Site *site, PyObject *object, PyObject *const *name) {
    if (!is_current(site, object)) fill_site(site, object, *name);
    return found_at(site, object, name);
}

/* Most are slots, which need no frame. */
SHARED PyObject *attribute_at(Site *site, PyObject *object, PyObject *const *name) {
    int is_at_hand = site->place == IN_SLOT && is_current(site, object) && *slot_at(site, object);
    return __builtin_expect(is_at_hand, 1) ? Py_NewRef(*slot_at(site, object)) : any_attribute_at(site, object, name);
}

SHARED int store_at(Site *site, PyObject *object, PyObject *const *name, PyObject *value) {
    if (!is_current(site, object)) fill_site(site, object, *name);
    if (site->place != IN_SLOT || !site->is_writable) return PyObject_SetAttr(object, *name, value);
    Py_XSETREF(*slot_at(site, object), Py_NewRef(value));
    return 0;
}

SHARED PyObject *call_at(Site *site, PyObject *const *name, PyObject **args, size_t count_and_flag, PyObject *keywords) {
    PyObject *object = args[0];
    Py_ssize_t count = PyVectorcall_NARGS(count_and_flag) - 1;
    if (!is_current(site, object)) fill_site(site, object, *name);
    if (site->place == UNCACHED) return PyObject_VectorcallMethod(*name, args, count_and_flag, keywords);
    if (site->place == BY_FUNCTION && takes_directly(site->flags, count, keywords))
        return call_directly(site->function, site->flags, object, args + 1, count, keywords);
    int takes_self = (site->place == BY_DESCRIPTOR || site->place == BY_FUNCTION) &&
                     Py_TYPE(site->found)->tp_flags & Py_TPFLAGS_METHOD_DESCRIPTOR;
    PyObject *callable = takes_self ? Py_NewRef(site->found) : found_at(site, object, name);
    if (!callable) return NULL;
    PyObject *result = takes_self ? PyObject_Vectorcall(callable, args, count + 1, keywords)
                                  : call_object(callable, args + 1, count_and_flag - 1, keywords);
    Py_DECREF(callable);
    return result;
}
