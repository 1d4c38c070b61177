"""One node's rows: keys, records, merge, tombstones, TTL, purge, and the engine below them.

How a row is kept
-----------------
A key is ``incarnation (u32) | position | kind (u8) | rest``. The *position* is opaque and prefix-free: in a hash table
the token (8 bytes, order-preserving), the key's length (u16) and the partition key. A partition is one contiguous run:

====================  =========================================  ===================================================
kind                  rest                                       value
====================  =========================================  ===================================================
``HEADER`` 0x10       nothing                                    partition deletion, static row, has-range-tombstones
``STATIC_ELEMENT``    column id (u16) | element path             an element of a static collection
``RANGE_TOMBSTONE``   start bound                                end bound, deletion; fragments never overlap
``ROW`` 0x40          clustering                                 the row: marker, deletion, simple cells
``ROW`` 0x40          clustering | 0x01 | column id | path       an element of a collection or a field of a UDT
====================  =========================================  ===================================================

Each clustering component is the order-preserving, prefix-free encoding of its type, complemented for DESC; its first
byte lies strictly between 0x08 and 0xF0, so that ``prefix + 0xFF`` bounds everything that begins with a prefix and a
row sorts directly before its elements.

DROP and TRUNCATE retire a table's *incarnation*, and with it all its keys. Column ids are never reused, except for a
column that was dropped ``USING TIMESTAMP`` and is added again. Keys encode as many fields of a user type as it had when
the table was created, so a type gains fields without a key changing (``records.key_types``).

Writes and reads
----------------
A *record* is a value in the form in which it is both stored and sent (``records.record``). A *mutation* is a list of
(key suffix, record) of one partition (``records.mutation``). Applying it is ``merge(stored record, record)`` for each,
which is commutative, associative and idempotent (``write.apply``, ``records.merge``). All writes of one loop pass go to
RocksDB as one batch (``engine.rocks``). A read gathers the records of a slice and resolves deletions and expiry at a
given ``now`` (``read.scan``, ``read.resolve``), or hands runs of plain rows to the reader's copier (``read.runs``);
``rows`` is the entry point for both. Replicas exchange unresolved records in chunks (``read.chunk``), and compare them
by digest (``read.canonical_form``).

Expired and deleted data is removed by ``purge.purge``, which follows an index by hour (``purge.expiry``). Keyspaces
with leaders keep old values for reads as of a time (``write.past``). A table ``WITH cdc = true`` names its writes and
expiries in an index of changes (``changes.entries``, ``changes.table_index``, ``changes.node_indexes``).

RocksDB caches blocks, and the filters and indexes of data files in pieces of that size, so a key costs a few blocks
however large its file is. Its compactions run at a lower priority than requests (``engine.rocks_setup``). Records that
were read by key, and short slices, are cached in front of it (``engine.row_cache``, ``engine.slice_cache``).
"""
