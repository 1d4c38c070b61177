/* How an index lies in the store. A layout follows from descriptor and catalog, and lasts until the transaction ends.
 *
 * A constraint's keys can't always have weights: those of ICU may change, and rows that are stored already keep their
 * keys. Such an index has *order entries* beside them: the entries of a non-unique index on the same columns. They lie in
 * the index's own space, and have a second layout.
 */

#pragma once

#include "column_forms.h"
#include "rows.h"
#include "vectors.h"

#include "nodes/execnodes.h"

typedef struct {
    Form form; /* Never FORM_BESIDE: that is exact in one of the two layouts, and weighed in the other. */
    Encoding encoding;
    int cut_bytes; /* The most bytes that a key keeps of a value with an encoding. */
    Oid type;      /* The type of the operator class, or of the terms. */
    Oid collation;
    bool has_inequalities; /* Its operators have the strategies of a B-tree. */
    bool has_order;        /* A scan gives its values in order, and can be bounded by them. */
    bool has_runs;         /* For that order, runs.c has to sort parts of its keys (scalars.h). */
    bool is_beside;        /* Only the order entries have its order. */
    bool is_descending;
    bool has_nulls_first;
    bool has_other_weights; /* The stored weights differ from this server's. */
    Oid index;
    FmgrInfo hash; /* Without an address if the descriptor's function is gone. */
} KeyColumn;

typedef struct IndexLayout {
    Oid index;
    Oid owner;
    Oid schema;
    Format format;
    int payload_bytes; /* What follows the row's key in the value of each entry. */
    Bytes space;       /* The keys' space: the table's, if the index holds the rows. */
    bool has_entries;  /* It has entries in a space of its own. */
    bool holds_rows;   /* It is a strict primary key, and its keys are those of the rows. */
    bool is_strict;    /* It is unique, immediate and exact, so the claim of one key checks a row. */
    bool is_guarded;   /* It has another constraint, which needs a lock on the values and a scan. */
    bool is_invalid;   /* CONCURRENTLY builds or drops it, so it may lack entries, and have outdated ones. */
    bool may_drift;    /* Its expressions may come to give something else (index_drift.h). */
    bool is_btree;
    bool is_primary;
    bool is_spread;   /* The keys of its space have buckets (keys.c). */
    bool is_order;    /* It describes order entries. */
    bool orders_rows; /* These are of a key that holds the rows. Their values are unique, and need no row's key. */
    struct IndexLayout *order; /* The layout of its order entries, or NULL. */
    bool has_other_weights;
    bool may_lapse;       /* It has weights of ICU (lapses.h). */
    bool is_marked;       /* The store is known to have the mark of its lapse. */
    bool has_stamps;      /* The entries of its terms have stamps (terms.c). */
    struct GinState *gin; /* The functions of its operator classes, if it has terms. Else NULL. */
    Bitmapset *inputs;    /* The table's columns that it reads, offset by FirstLowInvalidHeapAttributeNumber. */
    IndexInfo *info;
    struct BorrowedClass *borrowed; /* For each column of a GiST index with terms. Else NULL. */
    struct BoxColumn *boxes;        /* For a GiST index of cells. Else NULL. */
    EState *executor;               /* For expressions and predicate, in the transaction `executor_of`. */
    LocalTransactionId executor_of;
    VectorClass vectors; /* These two are for FORMAT_LISTS. The centres are NULL until centres_of reads them. */
    const struct Centres *centres;
    int column_count;
    KeyColumn columns[FLEXIBLE_ARRAY_MEMBER];
} IndexLayout;

typedef struct {
    IndexLayout *primary; /* The index that holds the rows, or NULL. */
    List *indexes;        /* For each index with a space that writers maintain, its first layout with entries. */
    bool has_exclusion;
    bool has_guards; /* Some index is guarded. */
    bool is_spread;
} TableLayout;

typedef struct {
    Datum values[INDEX_MAX_KEYS];
    bool nulls[INDEX_MAX_KEYS];
} IndexValues;

/* Takes descriptor_of, which needs the transaction and so lies in a higher layer. */
void layouts_init(SpaceDescriptor (*read)(Relation));

void layouts_end(void);

void layouts_outdate(void);

IndexLayout *layout_of_index(Relation index);

TableLayout *layout_of_table(Relation table);

/* Whether this server can search an index. It needs no layout, and so none of the index's expressions. */
bool index_is_usable(Relation index);

/* Whether the index has the keys of terms.c, of which a row may have several. */
static inline bool layout_has_terms(const IndexLayout *layout) { return layout->gin || layout->format == FORMAT_BRIN; }

/* Whether the index has the keys of keys.c, which search.c can search. */
static inline bool layout_has_plain_entries(const IndexLayout *layout) {
    return layout->column_count > 0 && !layout_has_terms(layout) && layout->payload_bytes == 0;
}

/* The first column with runs from a position on, or the count of the columns. */
static inline int layout_next_with_runs(const IndexLayout *layout, int position) {
    while (position < layout->column_count && !layout->columns[position].has_runs) position++;
    return position;
}

/* Whether an index has runs only of enums' labels. These are long, so a search sorts them only if the plan asks. */
static inline bool layout_sorts_on_request(const IndexLayout *layout) {
    for (int i = 0; i < layout->column_count; i++) {
        if (layout->columns[i].has_runs && layout->columns[i].form != FORM_EXACT) return false;
    }
    return !layout->order && layout_next_with_runs(layout, 0) < layout->column_count;
}

/* Computes a row's indexed values, in the slot and the current context. False if a partial index omits the row. */
bool layout_values(IndexLayout *layout, TupleTableSlot *slot, IndexValues *values);

/* Whether the index's constraint applies to a row with these nulls. */
bool layout_constrains(const IndexLayout *layout, const bool *nulls);

/* BuildIndexInfo() as the index's owner, since it runs the owner's functions whose arguments are constants. */
IndexInfo *index_info_of(Relation index);
