/* recipe.py in C: that module says what each name means. */

#include "native.h"

enum { READ, INSERT, UPDATE, DELETE };

/* cql/wire/codes.py */
enum { EXECUTE = 0x0A, FLAG_TRACING = 0x02, SERIAL = 8, LOCAL_SERIAL = 9, CONSISTENCY_MAX = 10 };
enum { QUERY = 0x07, BATCH_UNLOGGED = 1, PREPARED = 1 };
enum { VALUES = 0x01, SKIP_METADATA = 0x02, PAGE_SIZE = 0x04, SERIAL_CONSISTENCY = 0x10, TIMESTAMP = 0x20 };

/* storage/records/keys.py and storage/records/record.py */
enum { HEADER = 0x10, ROW = 0x40, KEY_BYTES_MAX = 0xFFFF };
enum { ROW_FORMAT = 1, HEADER_FORMAT = 3, HEADER_DELETION = 1 };
enum { UNIFORM = 0x01, MARKER = 0x02, EXPIRING_ALL = 0x04, DELETION = 0x08 };
enum { LIVE, EXPIRING, TOMBSTONE };
enum { HEAD_BYTES = 18, TTL_BYTES = 12, MARKER_BYTES = 20, CELL_BYTES = 21 };
#define NEVER INT64_MIN

/* What a step returns. FAILED comes with an exception. */
typedef enum { FAILED = -1, NOT_MINE, DONE } Outcome;

static PyObject *new_mutation, *merge, *OuroError, *Unset, *row_byte, *header_byte;
static Py_ssize_t requests_max, bytes_max, execute_bytes_max, query_bytes_max, ttl_max;

enum { IS_NULL = -1, IS_UNSET = -2 };

typedef struct {
    const uint8_t *at;
    Py_ssize_t size; /* or IS_NULL, or IS_UNSET */
} Value;

typedef struct {
    Py_ssize_t marker, valid_length;
    Value constant;
    int takes_ascii;
    PyObject *validator; /* or NULL */
    uint16_t column_id;
} Source;

/* The sources are those of the partition key, the clustering key and the cells, then the TTL and the timestamp. Their
 * constants and validators belong to `arguments`. */
typedef struct {
    PyObject_HEAD
    PyObject *arguments, *incarnation, *position, *clustering_key;
    int kind;
    uint32_t table;
    Py_ssize_t markers, partition_end, key_end, cells_end, default_ttl;
    Source *sources;
} Recipe;

static PyTypeObject RecipeType;

static Value value_of(const Source *source, const Value *values) {
    return source->marker < 0 ? source->constant : values[source->marker];
}

static PyObject *bytes_from(Value value) { return PyBytes_FromStringAndSize((const char *)value.at, value.size); }

/* --- Tokens: cql/types/murmur3.py --- */

static uint64_t rotated(uint64_t number, int bits) { return number << bits | number >> (64 - bits); }
static uint64_t mixed1(uint64_t k) { return rotated(k * 0x87C37B91114253D5u, 31) * 0x4CF5AD432745937Fu; }
static uint64_t mixed2(uint64_t k) { return rotated(k * 0x4CF5AD432745937Fu, 33) * 0x87C37B91114253D5u; }

static uint64_t finished(uint64_t h) {
    h = (h ^ h >> 33) * 0xFF51AFD7ED558CCDu;
    h = (h ^ h >> 33) * 0xC4CEB9FE1A85EC53u;
    return h ^ h >> 33;
}

/* The token of a key that isn't empty, with its sign bit flipped. */
static uint64_t shifted_token(const uint8_t *key, Py_ssize_t size) {
    uint64_t h1 = 0, h2 = 0, tail[2] = {0, 0};
    const uint8_t *at = key;
    for (; key + size - at >= 16; at += 16) {
        uint64_t block[2] = {0, 0};
        for (int i = 0; i < 16; i++) block[i / 8] |= (uint64_t)at[i] << i % 8 * 8;
        h1 = (rotated(h1 ^ mixed1(block[0]), 27) + h2) * 5 + 0x52DCE729;
        h2 = (rotated(h2 ^ mixed2(block[1]), 31) + h1) * 5 + 0x38495AB5;
    }
    for (int i = 0; i < size % 16; i++) tail[i / 8] ^= (uint64_t)(int8_t)at[i] << i % 8 * 8;
    h1 ^= mixed1(tail[0]) ^ (uint64_t)size;
    h2 ^= mixed2(tail[1]) ^ (uint64_t)size;
    h1 += h2;
    uint64_t shifted = (finished(h1) + finished(h2 + h1)) ^ (uint64_t)1 << 63;
    return shifted ? shifted : UINT64_MAX;
}

/* --- Keys --- */

static int is_ascii(Value value) {
    uint64_t all = 0, word;
    Py_ssize_t at = 0;
    for (; value.size - at >= 8; at += 8) all |= (memcpy(&word, value.at + at, 8), word);
    for (; at < value.size; at++) all |= value.at[at];
    return !(all & 0x8080808080808080u);
}

static Outcome check(const Source *source, Value value) {
    if (!source->validator || value.size < 0 || value.size == source->valid_length) return DONE;
    if (source->takes_ascii && is_ascii(value)) return DONE;
    PyObject *bytes = bytes_from(value);
    PyObject *result = bytes ? PyObject_CallOneArg(source->validator, bytes) : NULL;
    Py_XDECREF(bytes);
    if (result) {
        Py_DECREF(result);
        return DONE;
    }
    if (!PyErr_ExceptionMatches(OuroError)) return FAILED;
    PyErr_Clear();
    return NOT_MINE;
}

/* The bytes that a function of TableKeys makes of some sources' values. */
static PyObject *encoded_by(PyObject *function, const Source *sources, Py_ssize_t count, const Value *values) {
    PyObject *key = PyTuple_New(count);
    for (Py_ssize_t i = 0; key && i < count; i++) {
        PyObject *bytes = bytes_from(value_of(&sources[i], values));
        if (bytes) PyTuple_SET_ITEM(key, i, bytes);
        else Py_CLEAR(key);
    }
    PyObject *encoded = key ? PyObject_CallOneArg(function, key) : NULL;
    Py_XDECREF(key);
    if (encoded && !PyBytes_Check(encoded)) {
        Py_CLEAR(encoded);
        PyErr_SetString(PyExc_TypeError, "a key has to be bytes");
    }
    return encoded;
}

static PyObject *position_of(const Recipe *recipe, const Value *values) {
    Py_ssize_t count = recipe->partition_end, size = count > 1 ? 3 * count : 0;
    if (recipe->position != Py_None) return encoded_by(recipe->position, recipe->sources, count, values);
    for (Py_ssize_t i = 0; i < count; i++) size += value_of(&recipe->sources[i], values).size;
    PyObject *position = PyBytes_FromStringAndSize(NULL, 10 + size);
    if (!position) return NULL;
    uint8_t *key = bytes_of(position) + 10, *at = key;
    for (Py_ssize_t i = 0; i < count; i++) {
        Value value = value_of(&recipe->sources[i], values);
        if (count > 1) at = put16(at, (uint16_t)value.size);
        at = put_bytes(at, value.at, value.size);
        if (count > 1) *at++ = 0;
    }
    put16(put64(bytes_of(position), shifted_token(key, size)), (uint16_t)size);
    return position;
}

static PyObject *suffix_of(const Recipe *recipe, const Value *values) {
    Py_ssize_t count = recipe->key_end - recipe->partition_end;
    PyObject *suffix = Py_NewRef(row_byte);
    if (count) {
        const Source *sources = recipe->sources + recipe->partition_end;
        PyBytes_ConcatAndDel(&suffix, encoded_by(recipe->clustering_key, sources, count, values));
    }
    return suffix;
}

/* Checks the values. With DONE the caller owns the position and the suffix. */
static Outcome find_row(const Recipe *recipe, const Value *values, PyObject **position, PyObject **suffix) {
    Py_ssize_t size = 0;
    for (Py_ssize_t i = 0; i < recipe->cells_end + 2; i++) {
        Value value = value_of(&recipe->sources[i], values);
        Outcome outcome = check(&recipe->sources[i], value);
        if (outcome != DONE) return outcome;
        if (i >= recipe->key_end) continue;
        if (value.size < 0 || (recipe->partition_end == 1 && i == 0 && value.size == 0)) return NOT_MINE;
        size += value.size + 3;
    }
    if (size > KEY_BYTES_MAX) return NOT_MINE;
    if (!(*position = position_of(recipe, values))) return FAILED;
    if ((*suffix = suffix_of(recipe, values))) return DONE;
    Py_CLEAR(*position);
    return FAILED;
}

static PyObject *row_key(const Recipe *recipe, PyObject *position, PyObject *suffix) {
    Py_ssize_t position_size = PyBytes_GET_SIZE(position), suffix_size = PyBytes_GET_SIZE(suffix);
    PyObject *key = PyBytes_FromStringAndSize(NULL, 4 + position_size + suffix_size);
    if (key) {
        uint8_t *at = put_bytes(put32(bytes_of(key), recipe->table), bytes_of(position), position_size);
        put_bytes(at, bytes_of(suffix), suffix_size);
    }
    return key;
}

/* --- Records --- */

typedef struct {
    int64_t timestamp, now_s, ttl;
} Stamp;

static uint8_t *put_head(uint8_t *at, int flags, Stamp stamp) {
    at[0] = ROW_FORMAT;
    at[1] = (uint8_t)flags;
    return put64(put64(at + 2, (uint64_t)stamp.timestamp), (uint64_t)stamp.timestamp);
}

static uint8_t *put_ttl(uint8_t *at, Stamp stamp) {
    return put64(put32(at, (uint32_t)stamp.ttl), stamp.ttl ? (uint64_t)stamp.now_s + (uint64_t)stamp.ttl : 0);
}

static PyObject *deletion_record(int is_of_partition, Stamp stamp) {
    uint8_t record[HEAD_BYTES + 18] = {HEADER_FORMAT, HEADER_DELETION};
    uint8_t *at = is_of_partition ? record + 2 : put_head(record, DELETION, stamp);
    at = put64(put64(at, (uint64_t)stamp.timestamp), (uint64_t)stamp.now_s);
    if (!is_of_partition) at = put16(at, 0);
    return bytes_from((Value){record, at - record});
}

/* None if the row has neither a marker nor a cell. */
static PyObject *row_record(const Recipe *recipe, const Value *values, Stamp stamp) {
    const Source *first = recipe->sources + recipe->key_end, *end = recipe->sources + recipe->cells_end;
    int has_marker = recipe->kind == INSERT, is_uniform = 1;
    Py_ssize_t count = 0, size = HEAD_BYTES + 2;
    for (const Source *cell = first; cell < end; cell++) {
        Value value = value_of(cell, values);
        if (value.size == IS_UNSET) continue;
        count++;
        size += 2 + 4 + (value.size > 0 ? value.size : 0);
        is_uniform &= value.size != IS_NULL;
    }
    if (!count && !has_marker) Py_RETURN_NONE;
    if (is_uniform) size += stamp.ttl ? TTL_BYTES : 0;
    else size += has_marker * MARKER_BYTES + count * CELL_BYTES;
    PyObject *record = PyBytes_FromStringAndSize(NULL, size);
    if (!record) return NULL;

    int flags = (has_marker ? MARKER : 0) | (is_uniform ? UNIFORM : 0) | (is_uniform && stamp.ttl ? EXPIRING_ALL : 0);
    uint8_t *ids = put_head(bytes_of(record), flags, stamp);
    if (flags & EXPIRING_ALL) ids = put_ttl(ids, stamp);
    if (!is_uniform && has_marker) ids = put_ttl(put64(ids, (uint64_t)stamp.timestamp), stamp);
    ids = put16(ids, (uint16_t)count);
    uint8_t *times = ids + 2 * count, *at = times + (is_uniform ? 0 : count * CELL_BYTES);
    for (const Source *cell = first; cell < end; cell++) {
        Value value = value_of(cell, values);
        if (value.size == IS_UNSET) continue;
        ids = put16(ids, cell->column_id);
        at = put32(at, (uint32_t)value.size);
        if (value.size > 0) at = put_bytes(at, value.at, value.size);
        if (is_uniform) continue;
        *times = value.size == IS_NULL ? TOMBSTONE : stamp.ttl ? EXPIRING : LIVE;
        times = put64(times + 1, (uint64_t)stamp.timestamp);
        times = value.size == IS_NULL ? put64(put32(times, 0), (uint64_t)stamp.now_s) : put_ttl(times, stamp);
    }
    return record;
}

/* The (suffix, record) of a write; None if the request isn't a recipe's. */
static PyObject *write_of(const Recipe *recipe, const Value *values, PyObject *suffix, Stamp stamp) {
    Value ttl = value_of(&recipe->sources[recipe->cells_end], values);
    Value timestamp = value_of(&recipe->sources[recipe->cells_end + 1], values);
    if (timestamp.size != IS_UNSET) stamp.timestamp = timestamp.size == 8 ? (int64_t)get64(timestamp.at) : NEVER;
    stamp.ttl = ttl.size == IS_UNSET ? recipe->default_ttl : ttl.size == 4 ? (int32_t)get32(ttl.at) : -1;
    if (stamp.timestamp == NEVER || stamp.ttl < 0 || stamp.ttl > ttl_max) Py_RETURN_NONE;

    int deletes_partition = recipe->kind == DELETE && PyBytes_GET_SIZE(suffix) == 1;
    PyObject *record =
        recipe->kind == DELETE ? deletion_record(deletes_partition, stamp) : row_record(recipe, values, stamp);
    if (!record || record == Py_None) return record;
    PyObject *write = PyTuple_Pack(2, deletes_partition ? header_byte : suffix, record);
    Py_DECREF(record);
    return write;
}

/* None if the request isn't a recipe's. */
static PyObject *mutation_of(
    const Recipe *recipe, const Value *values, PyObject *position, PyObject *suffix, Stamp stamp, PyObject *now_s
) {
    PyObject *write = write_of(recipe, values, suffix, stamp);
    if (!write || write == Py_None) return write;
    PyObject *writes = PyList_New(1);
    if (!writes) {
        Py_DECREF(write);
        return NULL;
    }
    PyList_SET_ITEM(writes, 0, write);
    PyObject *arguments[] = {recipe->incarnation, position, writes, now_s};
    PyObject *mutation = PyObject_Vectorcall(new_mutation, arguments, 4, NULL);
    Py_DECREF(writes);
    return mutation;
}

/* --- Recipe --- */

static int read_value(PyObject *object, Value *value) {
    if (PyBytes_Check(object)) *value = (Value){bytes_of(object), PyBytes_GET_SIZE(object)};
    else if (object == Py_None || object == Unset) *value = (Value){NULL, object == Unset ? IS_UNSET : IS_NULL};
    else PyErr_SetString(PyExc_TypeError, "a value is bytes, None or UNSET");
    return PyErr_Occurred() ? -1 : 0;
}

/* Returns the place after the sources that it has read, or NULL. */
static Source *read_sources(PyObject *tuple, Source *source, Py_ssize_t markers) {
    for (Py_ssize_t i = 0; source && i < PyTuple_GET_SIZE(tuple); i++, source++) {
        PyObject *each = PyTuple_GET_ITEM(tuple, i), *constant;
        *source = (Source){.marker = -1, .constant = {NULL, IS_UNSET}};
        if (each == Py_None) continue;
        if (!PyArg_ParseTuple(
                each, "nOnpO", &source->marker, &constant, &source->valid_length, &source->takes_ascii,
                &source->validator
            ))
            return NULL;
        if (read_value(constant, &source->constant) < 0) return NULL;
        if (source->validator == Py_None) source->validator = NULL;
        if (source->marker >= markers) {
            PyErr_SetString(PyExc_ValueError, "a recipe names a marker that its statement lacks");
            return NULL;
        }
    }
    return source;
}

static PyObject *Recipe_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords) {
    Recipe *self = (Recipe *)type->tp_alloc(type, 0);
    if (!self) return NULL;
    self->arguments = Py_NewRef(arguments);
    PyObject *partition, *clustering, *cells, *ids, *using;
    PyTypeObject *tuple = &PyTuple_Type;
    if (!PyArg_ParseTuple(
            arguments, "iO!nO!O!OOO!O!O!n", &self->kind, &PyLong_Type, &self->incarnation, &self->markers, tuple,
            &partition, tuple, &clustering, &self->position, &self->clustering_key, tuple, &cells, tuple, &ids, tuple,
            &using, &self->default_ttl
        ))
        goto failed;
    self->table = (uint32_t)PyLong_AsUnsignedLongMask(self->incarnation);
    self->partition_end = PyTuple_GET_SIZE(partition);
    self->key_end = self->partition_end + PyTuple_GET_SIZE(clustering);
    self->cells_end = self->key_end + PyTuple_GET_SIZE(cells);
    if (!self->partition_end || PyTuple_GET_SIZE(ids) != PyTuple_GET_SIZE(cells) || PyTuple_GET_SIZE(using) != 2) {
        PyErr_SetString(PyExc_ValueError, "the parts of a recipe don't fit together");
        goto failed;
    }
    Source *next = self->sources = PyMem_New(Source, self->cells_end + 2);
    if (!next) PyErr_NoMemory();
    PyObject *parts[] = {partition, clustering, cells, using};
    for (int i = 0; i < 4; i++) next = read_sources(parts[i], next, self->markers);
    for (Py_ssize_t i = 0; next && i < PyTuple_GET_SIZE(ids); i++)
        self->sources[self->key_end + i].column_id = (uint16_t)PyLong_AsLong(PyTuple_GET_ITEM(ids, i));
    if (!PyErr_Occurred()) return (PyObject *)self;
failed:
    Py_DECREF(self);
    return NULL;
}

static void Recipe_dealloc(PyObject *object) {
    Recipe *self = (Recipe *)object;
    Py_XDECREF(self->arguments);
    PyMem_Free(self->sources);
    Py_TYPE(self)->tp_free(self);
}

static PyObject *Recipe_mutation(PyObject *object, PyObject *arguments) {
    Recipe *self = (Recipe *)object;
    PyObject *sequence, *now_s, *position, *suffix, *mutation = NULL;
    long long timestamp;
    if (!PyArg_ParseTuple(arguments, "OLO!", &sequence, &timestamp, &PyLong_Type, &now_s)) return NULL;
    Stamp stamp = {timestamp, PyLong_AsLongLong(now_s), 0};
    PyObject *bound = PyErr_Occurred() ? NULL : PySequence_Fast(sequence, "values are a sequence");
    if (!bound) return NULL;
    Value *values = PyMem_New(Value, self->markers + 1);
    Outcome outcome = PySequence_Fast_GET_SIZE(bound) == self->markers ? DONE : NOT_MINE;
    if (!values) outcome = (PyErr_NoMemory(), FAILED);
    /* Only its own values: a statement of a batch has the markers of all others, too. */
    for (Py_ssize_t i = 0; outcome == DONE && i < self->cells_end + 2; i++) {
        Py_ssize_t marker = self->sources[i].marker;
        if (marker >= 0 && read_value(PySequence_Fast_GET_ITEM(bound, marker), &values[marker]) < 0) outcome = FAILED;
    }
    if (outcome == DONE) outcome = find_row(self, values, &position, &suffix);
    if (outcome == DONE) {
        mutation = mutation_of(self, values, position, suffix, stamp, now_s);
        Py_DECREF(position);
        Py_DECREF(suffix);
    }
    PyMem_Free(values);
    Py_DECREF(bound);
    return outcome == NOT_MINE ? Py_NewRef(Py_None) : mutation;
}

static PyMethodDef Recipe_methods[] = {{"mutation", Recipe_mutation, METH_VARARGS, NULL}, {NULL}};

static PyTypeObject RecipeType = {
    PyVarObject_HEAD_INIT(NULL, 0).tp_name = "ourodb.query.plan.recipe.Recipe",
    .tp_basicsize = sizeof(Recipe),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = Recipe_new,
    .tp_dealloc = Recipe_dealloc,
    .tp_methods = Recipe_methods,
};

/* --- bind --- */

/* The part of a body that is still to be read. Once that is too short, it stays so and gives zeros. */
typedef struct {
    const uint8_t *at;
    Py_ssize_t left;
} Reader;

static const uint8_t *take(Reader *reader, Py_ssize_t size) {
    static const uint8_t zeros[8];
    if (reader->left < size) {
        reader->left = -1;
        return zeros;
    }
    reader->left -= size;
    reader->at += size;
    return reader->at - size;
}

static Value take_short_bytes(Reader *reader) {
    Py_ssize_t size = get16(take(reader, 2));
    return (Value){take(reader, size), size};
}

/* What stands before the values of an EXECUTE. */
typedef struct {
    Value all, id, metadata_id;
    uint32_t level, flags, count;
} Head;

static int read_head(Reader *reader, long version, Head *head) {
    const uint8_t *start = reader->at;
    head->id = take_short_bytes(reader);
    head->metadata_id = version >= 5 ? take_short_bytes(reader) : (Value){start, 0};
    head->level = get16(take(reader, 2));
    head->flags = version >= 5 ? get32(take(reader, 4)) : *take(reader, 1);
    head->count = get16(take(reader, 2));
    head->all = (Value){start, reader->at - start};
    uint32_t known = VALUES | SKIP_METADATA | PAGE_SIZE | SERIAL_CONSISTENCY | TIMESTAMP;
    return reader->left >= 0 && head->level <= CONSISTENCY_MAX && !(head->flags & ~known) && head->flags & VALUES;
}

/* The values and what follows them. The timestamp stays as it is if the request has none. */
static int read_rest(Reader *reader, long version, const Head *head, Value *values, int64_t *timestamp) {
    for (uint32_t i = 0; i < head->count; i++) {
        int32_t size = (int32_t)get32(take(reader, 4));
        if (size < 0 && version < 4) size = IS_NULL;
        if (size < IS_UNSET || reader->left < 0) return 0;
        values[i] = (Value){size < 0 ? NULL : take(reader, size), size};
    }
    if (head->flags & PAGE_SIZE && get32(take(reader, 4)) <= 1) return 0;
    if (head->flags & SERIAL_CONSISTENCY) {
        uint16_t level = get16(take(reader, 2));
        if (level != SERIAL && level != LOCAL_SERIAL) return 0;
    }
    if (head->flags & TIMESTAMP && (*timestamp = (int64_t)get64(take(reader, 8))) == NEVER) return 0;
    return reader->left >= 0;
}

/* A request that is bound. Its position belongs to `bound`, an item of the result, and its head to `body`. */
typedef struct {
    Recipe *recipe;
    PyObject *bound, *position, *body;
    Value head;
} Taken;

typedef struct {
    PyObject *recipe_of, *next_us, *now_s, *result;
    long version;
    Stamp stamp;
    Taken *taken;
    Py_ssize_t count, values_max;
    Value *values;
} Binding;

static int are_equal(Value left, Value right) {
    /* Positions and heads begin with hashes, so most need no call. */
    if (left.size != right.size || (left.size >= 8 && memcmp(left.at, right.at, 8))) return 0;
    return !memcmp(left.at, right.at, (size_t)left.size);
}

static int is_in_another(const Binding *binding, const Taken *next) {
    if (PyList_GET_SIZE(binding->result) == (next->bound != NULL)) return 0;
    Value position = {bytes_of(next->position), PyBytes_GET_SIZE(next->position)};
    for (const Taken *each = binding->taken; each < next; each++)
        if (each->bound != next->bound && each->recipe->table == next->recipe->table &&
            are_equal(position, (Value){bytes_of(each->position), PyBytes_GET_SIZE(each->position)}))
            return 1;
    return 0;
}

/* Sets `next->recipe`, which the caller then owns, and `next->bound` if an earlier request has the same head. */
static Outcome find_recipe(const Binding *binding, const Head *head, Taken *next) {
    *next = (Taken){.head = head->all};
    for (const Taken *each = binding->taken; each < next; each++)
        if (are_equal(each->head, head->all)) {
            next->recipe = (Recipe *)Py_NewRef(each->recipe);
            next->bound = each->bound;
            return DONE;
        }
    PyObject *id = bytes_from(head->id);
    PyObject *recipe = id ? PyObject_CallOneArg(binding->recipe_of, id) : NULL;
    Py_XDECREF(id);
    if (!recipe) return FAILED;
    if (!Py_IS_TYPE(recipe, &RecipeType)) {
        Py_DECREF(recipe);
        return NOT_MINE;
    }
    next->recipe = (Recipe *)recipe;
    return DONE;
}

/* The row's key or the mutation; None if the request isn't a recipe's. */
static PyObject *item_of(const Binding *binding, const Taken *next, PyObject *suffix, Stamp stamp) {
    if (is_in_another(binding, next)) Py_RETURN_NONE;
    if (next->recipe->kind == READ) return row_key(next->recipe, next->position, suffix);
    if (stamp.timestamp == NEVER) {
        PyObject *timestamp = PyObject_CallNoArgs(binding->next_us);
        if (timestamp) stamp.timestamp = PyLong_AsLongLong(timestamp);
        Py_XDECREF(timestamp);
        if (PyErr_Occurred()) return NULL;
    }
    return mutation_of(next->recipe, binding->values, next->position, suffix, stamp, binding->now_s);
}

/* A Bound with its first request, position and item. */
static PyObject *new_bound(const Head *head, PyObject *const *added) {
    PyObject *bound = PyTuple_New(7), *list;
    int is_whole = bound && fill(bound, 0, bytes_from(head->id)) && fill(bound, 1, bytes_from(head->metadata_id)) &&
                   fill(bound, 2, PyLong_FromLong(head->level)) &&
                   fill(bound, 3, Py_NewRef(head->flags & SKIP_METADATA ? Py_True : Py_False));
    for (int i = 0; is_whole && i < 3; i++) is_whole = fill(bound, 4 + i, list = PyList_New(1)) && fill(list, 0, Py_NewRef(added[i]));
    if (!is_whole) Py_CLEAR(bound);
    return bound;
}

static Outcome add(Binding *binding, const Head *head, Taken *next, PyObject *request, PyObject *item) {
    PyObject *added[] = {request, next->position, item};
    if (!next->bound) {
        next->bound = new_bound(head, added);
        int failed = !next->bound || append_to(binding->result, next->bound) < 0;
        Py_XDECREF(next->bound);
        return failed ? FAILED : DONE;
    }
    for (int i = 0; i < 3; i++)
        if (append_to(PyTuple_GET_ITEM(next->bound, 4 + i), added[i]) < 0) return FAILED;
    return DONE;
}

static Outcome make_room(Binding *binding, Py_ssize_t count) {
    if (count <= binding->values_max) return DONE;
    PyMem_Free(binding->values);
    binding->values = PyMem_New(Value, count);
    binding->values_max = count;
    return binding->values ? DONE : (PyErr_NoMemory(), FAILED);
}

static Outcome bind_one(Binding *binding, PyObject *request, PyObject *body) {
    Reader reader = {bytes_of(body), PyBytes_GET_SIZE(body)};
    Taken *next = binding->taken + binding->count;
    Stamp stamp = binding->stamp;
    Head head;
    if (!read_head(&reader, binding->version, &head)) return NOT_MINE;
    Outcome outcome = find_recipe(binding, &head, next);
    if (outcome != DONE) return outcome;

    PyObject *suffix = NULL;
    outcome = (Py_ssize_t)head.count == next->recipe->markers ? make_room(binding, head.count) : NOT_MINE;
    if (outcome == DONE && !read_rest(&reader, binding->version, &head, binding->values, &stamp.timestamp))
        outcome = NOT_MINE;
    if (outcome == DONE) outcome = find_row(next->recipe, binding->values, &next->position, &suffix);
    if (outcome == DONE) {
        PyObject *item = item_of(binding, next, suffix, stamp);
        outcome = !item ? FAILED : item == Py_None ? NOT_MINE : add(binding, &head, next, request, item);
        Py_XDECREF(item);
        Py_DECREF(suffix);
        Py_DECREF(next->position);
    }
    if (outcome == DONE) binding->count++;
    else Py_DECREF(next->recipe);
    return outcome;
}

static PyObject *bind(PyObject *module, PyObject *const *arguments, Py_ssize_t count) {
    if (count < 6 || !PyList_Check(arguments[0])) return PyErr_Format(PyExc_TypeError, "see bind in recipe.py");
    PyObject *requests = arguments[0], *as_execute = count > 6 && arguments[6] != Py_None ? arguments[6] : NULL;
    Py_ssize_t start = PyLong_AsSsize_t(arguments[1]), room = bytes_max;
    Py_ssize_t body_bytes_max = as_execute ? query_bytes_max : execute_bytes_max;
    Binding binding = {
        .version = PyLong_AsLong(arguments[2]),
        .recipe_of = arguments[3],
        .next_us = arguments[4],
        .now_s = arguments[5],
        .stamp = {NEVER, PyLong_AsLongLong(arguments[5]), 0},
    };
    if (PyErr_Occurred()) return NULL;
    if (start < 0) return PyErr_Format(PyExc_ValueError, "start is below 0");
    Py_ssize_t most = Py_MIN(requests_max, PyList_GET_SIZE(requests));
    binding.taken = PyMem_New(Taken, most);
    binding.result = binding.taken ? PyList_New(0) : PyErr_NoMemory();

    Outcome outcome = binding.result ? DONE : FAILED;
    while (outcome == DONE && binding.count < most && binding.count < PyList_GET_SIZE(requests) - start) {
        PyObject *request = PyList_GET_ITEM(requests, start + binding.count);
        if (!PyTuple_Check(request) || PyTuple_GET_SIZE(request) != 5) break;
        PyObject *body = PyTuple_GET_ITEM(request, 3);
        if (PyLong_AsLong(PyTuple_GET_ITEM(request, 1)) != (as_execute ? QUERY : EXECUTE)) break;
        if (PyLong_AsLong(PyTuple_GET_ITEM(request, 2)) & FLAG_TRACING || !PyBytes_Check(body)) break;
        if (PyBytes_GET_SIZE(body) > body_bytes_max || (room -= PyBytes_GET_SIZE(body)) < 0) break;
        Py_INCREF(request);
        body = as_execute ? PyObject_CallOneArg(as_execute, body) : Py_NewRef(body);
        outcome = !body ? FAILED : PyBytes_Check(body) ? bind_one(&binding, request, body) : NOT_MINE;
        if (outcome == DONE) binding.taken[binding.count - 1].body = body;
        else Py_XDECREF(body);
        Py_DECREF(request);
    }
    for (Py_ssize_t i = 0; i < binding.count; i++) {
        Py_DECREF(binding.taken[i].recipe);
        Py_DECREF(binding.taken[i].body);
    }
    PyMem_Free(binding.values);
    PyMem_Free(binding.taken);
    PyObject *end = PyErr_Occurred() ? NULL : PyLong_FromSsize_t(start + binding.count);
    PyObject *result = end ? PyTuple_Pack(2, end, binding.result) : NULL;
    Py_XDECREF(end);
    Py_XDECREF(binding.result);
    return result;
}

/* --- bind_batch --- */

/* The statements of a batch that are bound so far. `recipe` is that of the last one, and `id` its id. */
typedef struct {
    Binding binding;
    Value id;
    PyObject *recipe, *position, *incarnation, *records;
} Batch;

/* Reads a statement's id, the number of its values, and these. */
static Outcome read_statement(Reader *reader, Binding *binding, Head *head) {
    if (*take(reader, 1) != PREPARED) return NOT_MINE;
    *head = (Head){.id = take_short_bytes(reader)};
    head->count = get16(take(reader, 2));
    if (reader->left < 0) return NOT_MINE;
    if (make_room(binding, head->count) == FAILED) return FAILED;
    return read_rest(reader, binding->version, head, binding->values, NULL) ? DONE : NOT_MINE;
}

/* Passes the statements, and reads the level and the timestamp, which stand behind them. */
static Outcome read_batch_end(Reader reader, Py_ssize_t count, Binding *binding, Head *head) {
    for (Py_ssize_t i = 0; i < count; i++) {
        Outcome outcome = read_statement(&reader, binding, head);
        if (outcome != DONE) return outcome;
    }
    *head = (Head){.level = get16(take(&reader, 2))};
    head->flags = binding->version >= 5 ? get32(take(&reader, 4)) : *take(&reader, 1);
    if (head->level > CONSISTENCY_MAX || head->flags & ~(uint32_t)(SERIAL_CONSISTENCY | TIMESTAMP)) return NOT_MINE;
    if (!read_rest(&reader, binding->version, head, NULL, &binding->stamp.timestamp)) return NOT_MINE;
    if (binding->stamp.timestamp != NEVER) return DONE;
    PyObject *timestamp = PyObject_CallNoArgs(binding->next_us);
    if (timestamp) binding->stamp.timestamp = PyLong_AsLongLong(timestamp);
    Py_XDECREF(timestamp);
    return PyErr_Occurred() ? FAILED : DONE;
}

/* Adds a (suffix, record) to the records of a batch. */
static Outcome add_write(PyObject *records, PyObject *write) {
    PyObject *suffix = PyTuple_GET_ITEM(write, 0), *record = PyTuple_GET_ITEM(write, 1);
    PyObject *known = PyDict_GetItem(records, suffix);
    record = known ? PyObject_CallFunctionObjArgs(merge, known, record, NULL) : Py_NewRef(record);
    int failed = !record || PyDict_SetItem(records, suffix, record) < 0;
    Py_XDECREF(record);
    return failed ? FAILED : DONE;
}

/* Binds the statement that was just read. */
static Outcome add_statement(Batch *batch, const Head *head) {
    const Binding *binding = &batch->binding;
    if (!batch->recipe || !are_equal(batch->id, head->id)) {
        batch->id = head->id;
        Py_XSETREF(batch->recipe, PyObject_CallFunction(binding->recipe_of, "y#", head->id.at, head->id.size));
        if (!batch->recipe) return FAILED;
    }
    const Recipe *recipe = (Recipe *)batch->recipe;
    if (!Py_IS_TYPE(recipe, &RecipeType) || recipe->kind < INSERT || recipe->kind > DELETE) return NOT_MINE;
    if ((Py_ssize_t)head->count != recipe->markers) return NOT_MINE;
    PyObject *position, *suffix, *write = NULL;
    Outcome outcome = find_row(recipe, binding->values, &position, &suffix);
    if (outcome != DONE) return outcome;
    if (!batch->position) {
        batch->position = Py_NewRef(position);
        batch->incarnation = Py_NewRef(recipe->incarnation);
    }
    outcome = NOT_MINE;
    if (PyObject_RichCompareBool(batch->incarnation, recipe->incarnation, Py_EQ) == 1 &&
        PyObject_RichCompareBool(batch->position, position, Py_EQ) == 1) {
        write = write_of(recipe, binding->values, suffix, binding->stamp);
        outcome = !write ? FAILED : write == Py_None ? NOT_MINE : add_write(batch->records, write);
    }
    Py_XDECREF(write);
    Py_DECREF(position);
    Py_DECREF(suffix);
    return outcome;
}

static PyObject *bind_batch(PyObject *module, PyObject *arguments) {
    Batch batch = {{0}};
    Binding *binding = &batch.binding;
    PyObject *body, *result = NULL;
    if (!PyArg_ParseTuple(
            arguments, "SlOOO!", &body, &binding->version, &binding->recipe_of, &binding->next_us, &PyLong_Type,
            &binding->now_s
        ))
        return NULL;
    binding->stamp = (Stamp){NEVER, PyLong_AsLongLong(binding->now_s), 0};
    if (PyErr_Occurred() || !(batch.records = PyDict_New())) return NULL;

    Reader reader = {bytes_of(body), PyBytes_GET_SIZE(body)};
    int kind = *take(&reader, 1);
    Py_ssize_t count = get16(take(&reader, 2));
    Head end, head;
    Value first_id = {NULL, 0};
    Outcome outcome = kind <= BATCH_UNLOGGED && count ? read_batch_end(reader, count, binding, &end) : NOT_MINE;
    for (Py_ssize_t i = 0; outcome == DONE && i < count; i++) {
        outcome = read_statement(&reader, binding, &head);
        if (outcome == DONE) outcome = add_statement(&batch, &head);
        if (!i) first_id = batch.id;
    }
    PyObject *writes = outcome == DONE ? PyDict_Items(batch.records) : NULL;
    if (writes && PyList_Sort(writes) == 0) {
        PyObject *parts[] = {batch.incarnation, batch.position, writes, binding->now_s};
        PyObject *mutation = PyObject_Vectorcall(new_mutation, parts, 4, NULL);
        if (mutation) result = Py_BuildValue("y#IN", first_id.at, first_id.size, end.level, mutation);
    }
    PyObject *owned[] = {writes, batch.recipe, batch.position, batch.incarnation, batch.records};
    for (int i = 0; i < 5; i++) Py_XDECREF(owned[i]);
    PyMem_Free(binding->values);
    return outcome == NOT_MINE ? Py_NewRef(Py_None) : result;
}

/* --- The module --- */

static Py_ssize_t limit(const char *name) {
    PyObject *found = imported("ourodb.base.limits", name);
    Py_ssize_t number = found ? PyLong_AsSsize_t(found) : -1;
    Py_XDECREF(found);
    return number;
}

static PyMethodDef functions[] = {
    {"bind", (PyCFunction)(void (*)(void))bind, METH_FASTCALL, NULL},
    {"bind_batch", bind_batch, METH_VARARGS, NULL},
    {NULL},
};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "ourodb.query.plan.recipe", NULL, -1, functions};

PyMODINIT_FUNC PyInit_recipe(void) {
    new_mutation = imported("ourodb.storage.records.mutation", "new_mutation");
    merge = imported("ourodb.storage.records.merge", "merge");
    OuroError = imported("ourodb.errors", "OuroError");
    Unset = imported("ourodb.cql.wire.primitives", "UNSET");
    row_byte = imported("ourodb.storage.records.keys", "ROW_BYTE");
    header_byte = imported("ourodb.storage.records.keys", "HEADER_BYTE");
    requests_max = limit("BUNDLE_REQUESTS_MAX");
    bytes_max = limit("BUNDLE_BYTES_MAX");
    execute_bytes_max = limit("BUNDLED_EXECUTE_BYTES_MAX");
    query_bytes_max = limit("LARGE_REQUEST_BYTES");
    ttl_max = limit("TTL_SECONDS_MAX");
    PyObject *module = PyErr_Occurred() ? NULL : PyModule_Create(&definition);
    if (module && (PyModule_AddType(module, &RecipeType) || PyModule_AddIntMacro(module, READ) ||
                   PyModule_AddIntMacro(module, INSERT) || PyModule_AddIntMacro(module, UPDATE) ||
                   PyModule_AddIntMacro(module, DELETE)))
        Py_CLEAR(module);
    return module;
}
