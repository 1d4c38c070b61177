"""Secondary indexes and materialized views: which rows have a value.

An index is a run of keys in the DATA family, beside the rows::

    incarnation of the index (u32) | term | position | kind (u8) | rest      -> nothing

The *term* is the ordered form of the indexed value. The rest is the key of the record that has it, without its table's
incarnation, so the entries of one value are in the order of their rows. Entries are written and deleted in the same
atomic batch as their records (``storage.write.apply``, ``storage.purge.purge``), so no write can miss them: that covers
hints, moves, restores and the logs of ranges too. Once an index is built on a replica, every row there has its entries.

An entry only says that a row *may* have the value: partition deletions, range tombstones and expiry end rows without
touching their records. So the coordinator collects the *names* (keys) of rows from as many replicas of each range as
the level requires, reads these rows like any others, and tests them again (``query.coordinator.found``). Stale entries
do no harm, and a replica that missed a write can't hide a row. Each replica serves the entries and rows of one read
from one snapshot (``storage.read.frozen``).

A materialized view is an index whose terms are the view's keys (``query.coordinator.views``). Reading one of its
partitions takes a request to all ranges; in return there is no second copy that could lag, or diverge when a
coordinator dies.

An index on vectors has no entries, but a graph in memory. It is updated on a thread and rebuilt at each start.

    entries     the entries of a record; ``texts`` and ``words`` analyze text
    search      a replica's answer to a lookup
    vectors     the graphs; ``nearest`` answers a search for nearest vectors
    builder     indexes the rows that are older than an index; ``backfill`` does one stretch of them
    verifier    checks entries against rows, and repairs them
"""
