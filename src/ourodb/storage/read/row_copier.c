/* Copies stored rows to result rows. row_copier.py documents it. */

#include "native.h"

/* storage/records/record.py, storage/records/keys.py, cql/types/ordered.py, and ColumnKind of cql/schema/model.py */
enum { ROW_FORMAT = 1, UNIFORM = 1, MARKER = 2, EXPIRING_ALL = 4, DELETION = 8, RAW_CLUSTERING = 16, META_BYTES = 21 };
enum { LIVE, EXPIRING, TOMBSTONE };
enum { ROW = 0x40, EMPTY = 0x10, VALUE = 0x20 };
enum { PARTITION_KEY = 0, CLUSTERING = 1, REGULAR = 3 };

enum { SIGNED, UNSIGNED, BYTES, UUID, TIMEUUID, OTHER };
static const char *const SHAPES[] = {"signed", "unsigned", "bytes", "uuid", "timeuuid"};

/* What the functions that read a row return. With FAILED an exception is set. */
enum { FAILED = -1, LEFT = 0, TAKEN = 1 };

typedef struct {
    int shape;
    uint8_t flip; /* 0xFF for a descending column, whose bytes are complemented */
    Py_ssize_t width;
    PyObject *decode;
} Form;

typedef struct {
    const uint8_t *at; /* NULL: null */
    Py_ssize_t size;
    PyObject *owner; /* the value that a decoder in Python returned */
} Cell;

typedef struct {
    int shape, orders; /* orders: bit 0 for less, 1 for equal, 2 for greater, as query/analysis/restrictions/filters.py has them */
    PyObject *passes, *value;
} Test;

/* The cells of a row are those of the partition key, those of `clustering` columns, and one for each of `ids`. */
typedef struct {
    PyObject_HEAD
    Py_ssize_t columns, partition_columns, ordered, clustering, regular;
    Py_ssize_t shown;   /* how many of the columns are in the result; each of the others has a test */
    Py_ssize_t *places; /* the cell of each column */
    Test *tests;
    uint16_t *ids;      /* ascending, each once */
    Form *forms;        /* `ordered` ones, then `clustering` ones */
    int reads_key, has_dropped;
    int64_t dropped_us;
} Copier;

/* What reading rows needs besides the copier. `room` follows the cells, and takes the decoded values of a key. */
typedef struct {
    Cell *cells;
    Py_ssize_t room_size;
    int64_t now_s, floor;
    PyObject *met;
    Py_ssize_t ids_size;
    uint8_t ids[128]; /* the last column ids that were found to ascend: most records have the same */
} Reading;

/* A row, and where the following ones come from. */
typedef struct {
    PyObject *key, *record; /* the key is NULL until `forward` is asked for it */
    PyObject *pairs;
    Forward *forward; /* the pairs, if they come straight from the engine */
} Cursor;

/* Returns a borrowed reference, or NULL with an exception. */
static inline PyObject *key_at(Cursor *cursor) {
    if (!cursor->key && (cursor->key = forward_key(cursor->forward)) && !PyBytes_Check(cursor->key)) {
        Py_CLEAR(cursor->key);
        PyErr_SetString(PyExc_TypeError, "keys are bytes");
    }
    return cursor->key;
}

/* Takes the reference of the pair, which may be NULL. Returns whether the cursor is at a row. */
static int move_to(Cursor *cursor, PyObject *pair) {
    if (pair && is_pair(pair)) {
        cursor->key = Py_NewRef(PyTuple_GET_ITEM(pair, 0));
        cursor->record = Py_NewRef(PyTuple_GET_ITEM(pair, 1));
    }
    Py_XDECREF(pair);
    return cursor->record != NULL;
}

/* Returns 0 at the end, or with an exception. */
static inline int move_on(Cursor *cursor) {
    Py_CLEAR(cursor->key);
    Py_CLEAR(cursor->record);
    if (!cursor->forward) return move_to(cursor, PyIter_Next(cursor->pairs));
    if (!(cursor->record = forward_value(cursor->forward))) return 0;
    return PyBytes_Check(cursor->record) ? 1 : (PyErr_SetString(PyExc_TypeError, "records are bytes"), 0);
}

static inline int do_ascend(Reading *reading, const uint8_t *ids, Py_ssize_t size) {
    if (size == reading->ids_size && !memcmp(ids, reading->ids, (size_t)size)) return 1;
    for (Py_ssize_t at = 2; at < size; at += 2) {
        if (get16(ids + at) <= get16(ids + at - 2)) return 0;
    }
    if (size <= (Py_ssize_t)sizeof reading->ids) memcpy(reading->ids, ids, (size_t)(reading->ids_size = size));
    return 1;
}

/* Finds the wanted cells among values that are all live. It doesn't look beyond the last of them. */
static inline int read_uniform(const Copier *self, const uint8_t *ids, const uint8_t *at, const uint8_t *end, Cell *cells) {
    const uint8_t *ids_end = at;
    for (const uint16_t *wanted = self->ids, *all = wanted + self->regular; wanted < all; wanted++, cells++) {
        cells->at = NULL;
        for (; ids < ids_end && get16(ids) <= *wanted; ids += 2) {
            if (end - at < 4 || get32(at) > (size_t)(end - at - 4)) return LEFT;
            Py_ssize_t size = get32(at);
            if (get16(ids) == *wanted) *cells = (Cell){at + 4, size};
            at += 4 + size;
        }
    }
    return ids < ids_end || at == end ? TAKEN : LEFT;
}

static inline int read_record(const Copier *self, Reading *reading, PyObject *record, Cell *cells, Py_ssize_t *dead) {
    int64_t now_s = reading->now_s, floor = reading->floor;
    const uint8_t *at = bytes_of(record), *end = at + PyBytes_GET_SIZE(record);
    if (end - at < 20 || at[0] != ROW_FORMAT || at[1] & RAW_CLUSTERING) return LEFT;
    int flags = at[1], is_marked = flags & MARKER;
    int64_t timestamp = (int64_t)get64(at + 10);
    at += 18;
    if (flags & UNIFORM) {
        if (flags & EXPIRING_ALL) {
            if (end - at < 12 || (int64_t)get64(at + 4) <= now_s) return LEFT;
            at += 12;
        }
    } else if (is_marked) {
        if (end - at < 20) return LEFT;
        timestamp = (int64_t)get64(at);
        is_marked = !get32(at + 8) || (int64_t)get64(at + 12) > now_s;
        at += 20;
    }
    if (flags & DELETION) {
        if (end - at < 16) return LEFT;
        if ((int64_t)get64(at) > floor) floor = (int64_t)get64(at);
        at += 16;
    }
    if (timestamp <= floor || (self->has_dropped && !is_marked) || end - at < 2) return LEFT;
    Py_ssize_t count = get16(at), each = flags & UNIFORM ? 2 : 2 + META_BYTES, wanted = 0;
    if (end - at - 2 < each * count) return LEFT;
    const uint8_t *ids = at + 2, *meta = ids + 2 * count;
    at = ids + each * count;
    if (!do_ascend(reading, ids, 2 * count)) return LEFT;
    if (flags & UNIFORM) return read_uniform(self, ids, at, end, cells);
    for (Py_ssize_t index = 0; index < count; index++, meta += META_BYTES) {
        if ((int64_t)get64(meta + 1) <= floor || meta[0] > TOMBSTONE) return LEFT;
        int is_dead = meta[0] == TOMBSTONE || (meta[0] == EXPIRING && (int64_t)get64(meta + 13) <= now_s);
        *dead += is_dead;
        Py_ssize_t id = get16(ids + 2 * index);
        if (end - at < 4) return LEFT;
        Py_ssize_t size = (int32_t)get32(at);
        at += 4;
        if (size < 0 && is_dead) size = 0;
        if (size < 0 || size > end - at) return LEFT;
        while (wanted < self->regular && self->ids[wanted] < id) cells[wanted++].at = NULL;
        if (wanted < self->regular && self->ids[wanted] == id) cells[wanted++] = (Cell){is_dead ? NULL : at, size};
        at += size;
    }
    while (wanted < self->regular) cells[wanted++].at = NULL;
    if (at != end || (*dead && self->has_dropped)) return LEFT;
    return is_marked || *dead < count ? TAKEN : LEFT;
}

static int call_decoder(const Form *form, PyObject *key, Py_ssize_t *offset, Cell *cell) {
    PyObject *value, *pair = PyObject_CallFunction(form->decode, "On", key, *offset);
    if (!pair) {
        if (!PyErr_ExceptionMatches(PyExc_ValueError) && !PyErr_ExceptionMatches(PyExc_IndexError)) return FAILED;
        PyErr_Clear();
        return LEFT;
    }
    int is_parsed = PyArg_ParseTuple(pair, "Sn", &value, offset);
    if (is_parsed) {
        Py_XDECREF(cell->owner);
        *cell = (Cell){bytes_of(value), PyBytes_GET_SIZE(value), Py_NewRef(value)};
    }
    Py_DECREF(pair);
    if (!is_parsed) return FAILED;
    return 0 <= *offset && *offset <= PyBytes_GET_SIZE(key) ? TAKEN : LEFT;
}

/* Decodes the ordered form at `offset` of the key into the same place of `room`, which is as long as the key. */
static int read_form(const Form *form, PyObject *key, Py_ssize_t *offset, uint8_t *room, Cell *cell) {
    if (form->shape == OTHER) return call_decoder(form, key, offset, cell);
    const uint8_t *at = bytes_of(key) + *offset, *end = bytes_of(key) + PyBytes_GET_SIZE(key), flip = form->flip;
    if (at == end) return LEFT;
    uint8_t *to = room + *offset, marker = *at++ ^ flip;
    Py_ssize_t size = 0;
    if (marker != EMPTY) {
        if ((form->shape == UUID ? marker & 0xF0 : marker) != VALUE) return LEFT;
        if (form->shape == BYTES) {
            for (;;) {
                if (end - at < 2) return LEFT;
                uint8_t byte = *at++ ^ flip, escape = byte ? 0xFF : *at++ ^ flip;
                if (escape == 0x01) break;
                if (escape != 0xFF) return LEFT;
                to[size++] = byte;
            }
        } else {
            size = form->shape >= UUID ? 16 : form->width;
            if (end - at < size) return LEFT;
            for (Py_ssize_t index = 0; index < size; index++) to[index] = *at++ ^ flip;
            if (form->shape == SIGNED) to[0] ^= 0x80;
            if (form->shape == TIMEUUID) put64(to + 8, get64(to + 8) ^ UINT64_C(0x8080808080808080));
            if (form->shape == TIMEUUID || marker == (VALUE | 1)) {
                uint16_t high = get16(to), middle = get16(to + 2);
                put16(put16(put32(to, get32(to + 4)), middle), high);
            }
        }
    }
    cell->at = to;
    cell->size = size;
    *offset = at - bytes_of(key);
    return TAKEN;
}

static int read_key(const Copier *self, PyObject *key, uint8_t *room, Cell *cells) {
    const uint8_t *bytes = bytes_of(key);
    Py_ssize_t size = PyBytes_GET_SIZE(key), at = 4;
    int found;
    if (size < at) return LEFT;
    for (Py_ssize_t index = 0; index < self->ordered; index++) {
        if ((found = read_form(&self->forms[index], key, &at, room, cells)) != TAKEN) return found;
    }
    at = self->ordered ? at + 3 : 14;
    if (size < at) return LEFT;
    Py_ssize_t end = at + get16(bytes + at - 2);
    if (size <= end || bytes[end] != ROW) return LEFT;
    for (Py_ssize_t index = 0; index < self->partition_columns; index++) {
        Py_ssize_t length = end - at, around = 0;
        if (self->partition_columns > 1) {
            if (end - at < 3 || (length = get16(bytes + at)) > end - at - 3) return LEFT;
            at += 2;
            around = 1;
        }
        cells[index].at = bytes + at;
        cells[index].size = length;
        at += length + around;
    }
    if (at++ != end) return LEFT;
    for (Py_ssize_t index = 0; index < self->clustering; index++) {
        found = read_form(&self->forms[self->ordered + index], key, &at, room, &cells[self->partition_columns + index]);
        if (found != TAKEN) return found;
    }
    return TAKEN;
}

static int begin_reading(const Copier *self, Reading *reading) {
    Py_ssize_t count = self->partition_columns + self->clustering + self->regular;
    if (self->has_dropped && self->dropped_us > reading->floor) reading->floor = self->dropped_us;
    reading->room_size = 64;
    reading->cells = PyMem_Calloc(1, (size_t)count * sizeof(Cell) + (size_t)reading->room_size);
    return reading->cells ? 1 : (PyErr_NoMemory(), 0);
}

static void end_reading(const Copier *self, Reading *reading) {
    for (Py_ssize_t index = 0; index < self->partition_columns + self->clustering; index++) Py_XDECREF(reading->cells[index].owner);
    PyMem_Free(reading->cells);
}

/* Points the cells at the row's values. They last as long as the key and the record, and until the next row is read. */
static inline int read_row(const Copier *self, Reading *reading, Cursor *cursor) {
    Py_ssize_t of_key = self->partition_columns + self->clustering, count = of_key + self->regular, dead = 0;
    if (self->reads_key && !key_at(cursor)) return FAILED;
    PyObject *key = cursor->key;
    if (self->reads_key && PyBytes_GET_SIZE(key) > reading->room_size) {
        Cell *larger = PyMem_Realloc(reading->cells, (size_t)count * sizeof(Cell) + (size_t)PyBytes_GET_SIZE(key));
        if (!larger) return PyErr_NoMemory(), FAILED;
        reading->cells = larger;
        reading->room_size = PyBytes_GET_SIZE(key);
    }
    int found = read_record(self, reading, cursor->record, reading->cells + of_key, &dead);
    if (dead && reading->met == Py_None) return LEFT;
    if (found == TAKEN && self->reads_key) found = read_key(self, key, (uint8_t *)(reading->cells + count), reading->cells);
    if (found == TAKEN && dead) {
        PyObject *pair = key_at(cursor) ? Py_BuildValue("On", cursor->key, dead) : NULL;
        if (!pair || PyList_Append(reading->met, pair) < 0) found = FAILED;
        Py_XDECREF(pair);
    }
    return found;
}

/* Returns whether a cell that isn't null passes, or FAILED. An empty number is less than all others. */
static int passes(const Test *test, const Cell *cell) {
    const uint8_t *value = bytes_of(test->value);
    Py_ssize_t size = PyBytes_GET_SIZE(test->value), shorter = Py_MIN(size, cell->size);
    if (test->orders && (test->shape == BYTES || (test->shape <= UNSIGNED && (size == cell->size || !shorter)))) {
        int order = memcmp(cell->at, value, (size_t)shorter);
        if (test->shape == SIGNED && shorter && (cell->at[0] ^ value[0]) & 0x80) order = cell->at[0] & 0x80 ? -1 : 1;
        if (!order) order = (cell->size > size) - (cell->size < size);
        return test->orders >> (order < 0 ? 0 : order == 0 ? 1 : 2) & 1;
    }
    PyObject *bytes = PyBytes_FromStringAndSize((const char *)cell->at, cell->size);
    PyObject *answer = bytes ? PyObject_CallOneArg(test->passes, bytes) : NULL;
    int is_true = answer ? PyObject_IsTrue(answer) : FAILED;
    Py_XDECREF(bytes);
    Py_XDECREF(answer);
    return is_true;
}

static int passes_all(const Copier *self, const Cell *cells) {
    int found = 1;
    for (Py_ssize_t index = self->shown; found == 1 && index < self->columns; index++) {
        const Cell *cell = &cells[self->places[index]];
        found = cell->at ? passes(&self->tests[index - self->shown], cell) : 0;
    }
    return found;
}

static Py_ssize_t row_size(const Copier *self, const Cell *cells) {
    Py_ssize_t size = 4 * self->shown;
    for (Py_ssize_t index = 0; index < self->shown; index++) {
        if (cells[self->places[index]].at) size += cells[self->places[index]].size;
    }
    return size;
}

static void put_row(const Copier *self, const Cell *cells, uint8_t *to) {
    for (Py_ssize_t index = 0; index < self->shown; index++) {
        const Cell *cell = &cells[self->places[index]];
        to = cell->at ? put_bytes(put32(to, (uint32_t)cell->size), cell->at, cell->size) : put32(to, UINT32_MAX);
    }
}

static PyObject *copy_one(const Copier *self, Reading *reading, PyObject *key, PyObject *record) {
    if (!PyBytes_Check(key) || (record != Py_None && !PyBytes_Check(record))) {
        return PyErr_Format(PyExc_TypeError, "keys and records are bytes");
    }
    if (record != Py_None) prefetch(record);
    int found = record == Py_None ? LEFT : read_row(self, reading, &(Cursor){key, record});
    if (found != TAKEN) return found == LEFT ? Py_NewRef(Py_None) : NULL;
    PyObject *row = PyBytes_FromStringAndSize(NULL, row_size(self, reading->cells));
    if (row) put_row(self, reading->cells, bytes_of(row));
    return row;
}

/* The keys and records are tuples, so that a decoder in Python can't take them away. */
static PyObject *copy_all(const Copier *self, Reading *reading, PyObject *keys, PyObject *records) {
    if (PyTuple_GET_SIZE(records) != PyTuple_GET_SIZE(keys)) return PyErr_Format(PyExc_ValueError, "each key needs one record");
    if (!begin_reading(self, reading)) return NULL;
    PyObject *rows = PyList_New(0);
    for (Py_ssize_t index = 0; rows && index < PyTuple_GET_SIZE(keys); index++) {
        PyObject *row = copy_one(self, reading, PyTuple_GET_ITEM(keys, index), PyTuple_GET_ITEM(records, index));
        if (!row || append_to(rows, row) < 0) Py_CLEAR(rows);
        Py_XDECREF(row);
    }
    end_reading(self, reading);
    return rows;
}

static PyObject *copy(PyObject *object, PyObject *const *args, Py_ssize_t count) {
    Reading reading = {.floor = INT64_MIN, .met = count > 3 ? args[3] : Py_None};
    if (count < 3 || count > 4 || (reading.met != Py_None && !PyList_Check(reading.met))) {
        return PyErr_Format(PyExc_TypeError, "copy takes keys, records, now_s, and perhaps a list");
    }
    if ((reading.now_s = PyLong_AsLongLong(args[2])) == -1 && PyErr_Occurred()) return NULL;
    PyObject *keys = PySequence_Tuple(args[0]), *records = keys ? PySequence_Tuple(args[1]) : NULL;
    PyObject *rows = records ? copy_all((Copier *)object, &reading, keys, records) : NULL;
    Py_XDECREF(keys);
    Py_XDECREF(records);
    return rows;
}

/* The result rows of a run fill the first `size` bytes of `body`. */
typedef struct {
    PyObject *body, *last;
    Py_ssize_t size, rows, live, live_max, rows_max, bytes_max;
} Run;

/* Where the body has to grow, it gets room for as many such rows as may follow, and at least doubles. */
static int add_row(const Copier *self, const Cell *cells, Run *run) {
    Py_ssize_t size = row_size(self, cells), needed = run->size + size;
    if (needed > PyBytes_GET_SIZE(run->body)) {
        Py_ssize_t following = Py_MIN(Py_MIN(run->live_max - run->live, run->rows_max - run->rows - 1), 1 << 10);
        Py_ssize_t spare = Py_MIN(Py_MAX(size * following, run->size), run->bytes_max - needed);
        if (_PyBytes_Resize(&run->body, needed + Py_MAX(spare, 0)) < 0) return FAILED;
    }
    put_row(self, cells, bytes_of(run->body) + run->size);
    run->size = needed;
    run->rows++;
    return TAKEN;
}

/* Returns the pair that is left, None, or NULL. */
static PyObject *fill_run(const Copier *self, Reading *reading, Run *run, Cursor *cursor) {
    do {
        int found = read_row(self, reading, cursor);
        if (found == LEFT) return key_at(cursor) ? PyTuple_Pack(2, cursor->key, cursor->record) : NULL;
        if (found == FAILED) return NULL;
        run->live++;
        if ((found = passes_all(self, reading->cells)) == 1) found = add_row(self, reading->cells, run);
        int is_full = run->live >= run->live_max || (found == TAKEN && (run->rows >= run->rows_max || run->size >= run->bytes_max));
        if (found == FAILED || (is_full && !key_at(cursor))) return NULL;
        if (cursor->key) Py_SETREF(run->last, Py_NewRef(cursor->key));
        if (is_full) break;
    } while (move_on(cursor));
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

static PyObject *copy_run(PyObject *object, PyObject *arguments) {
    const Copier *self = (Copier *)object;
    PyObject *first, *pairs;
    long long now_s, deleted_us;
    Reading reading = {0};
    Run run = {0};
    if (!PyArg_ParseTuple(
            arguments, "OOLL(nnn)O!", &first, &pairs, &now_s, &deleted_us, &run.live_max, &run.rows_max, &run.bytes_max,
            &PyList_Type, &reading.met)) {
        return NULL;
    }
    if (!PyIter_Check(pairs)) return PyErr_Format(PyExc_TypeError, "the pairs are an iterator");
    reading.now_s = now_s;
    reading.floor = deleted_us;
    if (!begin_reading(self, &reading)) return NULL;
    run.body = PyBytes_FromStringAndSize(NULL, 0);
    run.last = Py_XNewRef(run.body);
    Cursor cursor = {.pairs = pairs, .forward = strcmp(Py_TYPE(pairs)->tp_name, FORWARD_NAME) ? NULL : (Forward *)pairs};
    PyObject *left = run.body && move_to(&cursor, Py_NewRef(first)) ? fill_run(self, &reading, &run, &cursor) : NULL;
    Py_XDECREF(cursor.key);
    Py_XDECREF(cursor.record);
    end_reading(self, &reading);
    int is_filled = left && _PyBytes_Resize(&run.body, run.size) == 0;
    PyObject *result = is_filled ? Py_BuildValue("OnnOO", run.body, run.rows, run.live, run.last, left) : NULL;
    Py_XDECREF(run.body);
    Py_XDECREF(run.last);
    Py_XDECREF(left);
    return result;
}

static int shape_of(const char *name) {
    int shape = 0;
    while (shape < OTHER && strcmp(name, SHAPES[shape])) shape++;
    return shape;
}

/* Each of the following `take` functions returns 0 with an exception set if it fails. */

static int take_forms(Form *forms, PyObject *given, Py_ssize_t count) {
    for (Py_ssize_t index = 0; index < count; index++) {
        PyObject *decode, *item = PySequence_GetItem(given, index);
        Form *form = &forms[index];
        const char *shape;
        int descending, is_parsed = item && PyArg_ParseTuple(item, "snpO", &shape, &form->width, &descending, &decode);
        if (is_parsed) {
            form->shape = shape_of(shape);
            if (form->shape <= UNSIGNED && form->width < 1) form->shape = OTHER;
            form->flip = descending ? 0xFF : 0;
            form->decode = Py_NewRef(decode);
        }
        Py_XDECREF(item);
        if (!is_parsed) return 0;
    }
    return 1;
}

static int take_tests(Copier *self, PyObject *given) {
    Py_ssize_t count = given ? PySequence_Size(given) : 0;
    if (count < 0) return 0;
    if (count > self->columns) return PyErr_Format(PyExc_ValueError, "each test needs a column"), 0;
    if (!(self->tests = PyMem_Calloc((size_t)count, sizeof(Test)))) return PyErr_NoMemory(), 0;
    self->shown = self->columns - count;
    for (Py_ssize_t index = 0; index < count; index++) {
        PyObject *callable, *value, *item = PySequence_GetItem(given, index);
        const char *shape;
        int orders, is_parsed = item && PyArg_ParseTuple(item, "OsiS", &callable, &shape, &orders, &value);
        if (is_parsed) self->tests[index] = (Test){shape_of(shape), orders, Py_NewRef(callable), Py_NewRef(value)};
        Py_XDECREF(item);
        if (!is_parsed) return 0;
    }
    return 1;
}

static Py_ssize_t place_of_id(const Copier *self, Py_ssize_t id) {
    Py_ssize_t low = 0, high = self->regular;
    while (low < high) {
        Py_ssize_t middle = (low + high) / 2;
        if (self->ids[middle] < id) low = middle + 1;
        else high = middle;
    }
    return low;
}

/* Until all columns are known, the place of a regular one is the complement of its id. */
static int take_columns(Copier *self, PyObject *columns, Py_ssize_t *clustering) {
    for (Py_ssize_t index = 0; index < self->columns; index++) {
        PyObject *item = PySequence_GetItem(columns, index);
        Py_ssize_t kind, number;
        int is_parsed = item && PyArg_ParseTuple(item, "nn", &kind, &number);
        Py_XDECREF(item);
        if (!is_parsed) return 0;
        Py_ssize_t end = kind == PARTITION_KEY ? self->partition_columns : kind == CLUSTERING || kind == REGULAR ? 1 << 16 : 0;
        if (number < 0 || number >= end) return PyErr_Format(PyExc_ValueError, "column %zd can't be copied", index), 0;
        self->places[index] = kind == REGULAR ? ~number : kind == CLUSTERING ? self->partition_columns + number : number;
        self->reads_key |= kind != REGULAR;
        if (kind == CLUSTERING) *clustering = Py_MAX(*clustering, number + 1);
        Py_ssize_t place = place_of_id(self, number);
        if (kind == REGULAR && (place == self->regular || self->ids[place] != number)) {
            memmove(self->ids + place + 1, self->ids + place, (size_t)(self->regular++ - place) * sizeof(uint16_t));
            self->ids[place] = (uint16_t)number;
        }
    }
    for (Py_ssize_t index = 0; index < self->columns; index++) {
        Py_ssize_t *place = &self->places[index];
        if (*place < 0) *place = self->partition_columns + *clustering + place_of_id(self, ~*place);
    }
    return 1;
}

static int take_arguments(Copier *self, PyObject *args) {
    PyObject *columns, *ordered = NULL, *clustering = NULL, *dropped_us = Py_None, *tests = NULL;
    self->partition_columns = 1;
    if (!PyArg_ParseTuple(args, "O|nOOOO", &columns, &self->partition_columns, &ordered, &clustering, &dropped_us, &tests)) return 0;
    if (self->partition_columns < 1 || self->partition_columns > UINT16_MAX) {
        return PyErr_Format(PyExc_ValueError, "no partition key has so many columns"), 0;
    }
    self->has_dropped = dropped_us != Py_None;
    if (self->has_dropped && (self->dropped_us = PyLong_AsLongLong(dropped_us)) == -1 && PyErr_Occurred()) return 0;
    Py_ssize_t of_position = ordered ? PySequence_Size(ordered) : 0, of_clustering = 0;
    if (of_position < 0 || (self->columns = PySequence_Size(columns)) < 0) return 0;
    self->places = PyMem_Calloc((size_t)self->columns, sizeof(Py_ssize_t));
    self->ids = PyMem_Calloc((size_t)self->columns, sizeof(uint16_t));
    if (!self->places || !self->ids) return PyErr_NoMemory(), 0;
    if (!take_columns(self, columns, &of_clustering) || !take_tests(self, tests)) return 0;
    if (of_clustering && !clustering) return PyErr_Format(PyExc_ValueError, "clustering columns need their forms"), 0;
    if (!(self->forms = PyMem_Calloc((size_t)(of_position + of_clustering), sizeof(Form)))) return PyErr_NoMemory(), 0;
    self->ordered = of_position;
    self->clustering = of_clustering;
    return take_forms(self->forms, ordered, of_position) && take_forms(self->forms + of_position, clustering, of_clustering);
}

static PyObject *copier_new(PyTypeObject *type, PyObject *args, PyObject *keywords) {
    if (keywords && PyDict_GET_SIZE(keywords)) return PyErr_Format(PyExc_TypeError, "RowCopier takes no keywords");
    PyObject *self = type->tp_alloc(type, 0);
    if (self && !take_arguments((Copier *)self, args)) Py_CLEAR(self);
    return self;
}

static void copier_dealloc(PyObject *object) {
    Copier *self = (Copier *)object;
    for (Py_ssize_t index = 0; index < self->ordered + self->clustering; index++) Py_XDECREF(self->forms[index].decode);
    for (Py_ssize_t index = 0; self->tests && index < self->columns - self->shown; index++) {
        Py_XDECREF(self->tests[index].passes);
        Py_XDECREF(self->tests[index].value);
    }
    PyMem_Free(self->tests);
    PyMem_Free(self->forms);
    PyMem_Free(self->ids);
    PyMem_Free(self->places);
    Py_TYPE(object)->tp_free(object);
}

static PyMethodDef copier_methods[] = {
    {"copy", (PyCFunction)(void (*)(void))copy, METH_FASTCALL},
    {"run", copy_run, METH_VARARGS},
    {NULL},
};

static PyTypeObject CopierType = {
    PyVarObject_HEAD_INIT(NULL, 0)
    .tp_name = "ourodb.storage.read.row_copier.RowCopier",
    .tp_basicsize = sizeof(Copier),
    .tp_flags = Py_TPFLAGS_DEFAULT,
    .tp_new = copier_new,
    .tp_dealloc = copier_dealloc,
    .tp_methods = copier_methods,
};

static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "ourodb.storage.read.row_copier", .m_size = -1};

PyMODINIT_FUNC PyInit_row_copier(void) {
    PyObject *module = PyModule_Create(&definition);
    if (module && PyModule_AddType(module, &CopierType) < 0) Py_CLEAR(module);
    return module;
}
