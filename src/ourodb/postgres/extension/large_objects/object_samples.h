/* TABLESAMPLE on the stored rows of the two catalogs of large objects. */

#pragma once

#include "../transaction/transaction.h"

#include "nodes/execnodes.h"

typedef struct ObjectSample ObjectSample;

/* Begins a sample, which lasts as long as the current memory context. */
ObjectSample *object_sample_begin(Relation catalog, ReadView view);

/* These do the work of scan_sample_next_block and scan_sample_next_tuple. */
bool object_sample_next_block(ObjectSample *sample, SampleScanState *node);
bool object_sample_next_row(ObjectSample *sample, SampleScanState *node, TupleTableSlot *slot);
