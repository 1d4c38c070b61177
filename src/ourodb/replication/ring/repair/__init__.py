"""Repair: the replicas of a range on the ring compare their rows and exchange what differs.

Hints deliver most of what a replica missed, and reads repair what they find. For the rest, each range of each table is
compared once a day:

1. One replica reads its rows part by part, and sends the others a digest of each part. The digest covers what the rows
   mean (``storage.read.canonical_form``), so it doesn't depend on when each replica purges.
2. A replica whose digest differs replies with a hash per row. Only the rows that differ are sent, as stored, and merged
   (``storage.read.differences``). The first replica gathers until it learns nothing more, and then gives each what it
   lacks.
3. Each replica fsyncs. When all have, each records the time at which the comparison began (``storage.purge.compared``).

A tombstone is purged only if it arrived before that time, and if no older write can still be in flight
(``storage.purge.purge``). Everything that carries old writes (hints, batch logs, Paxos rounds, handed-over rows)
therefore keeps their original time.

All replicas take part, or nothing is recorded. Nothing is compared while ranges move. A replica with less on disk than
it once confirmed was restored from an old copy, and isn't merged.

    repairs     schedules the ranges
    comparison  the replica that leads a comparison; ``answers`` is the other side; ``messages`` serves both
    requests    repairs that an operator requested
    missed      nodes whose hints were dropped, which are repaired first
"""
