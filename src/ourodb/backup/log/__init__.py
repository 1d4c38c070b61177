"""The change log: continuous backup of PostgreSQL's keyspace (docs/internals/change-log.md).

The ``archiver`` is a job that asks the gateway for each half second's changes, and writes them into the schedule's
target as one of the ``segments``. The node with the lowest seat runs it (``supervisor``), and tells all others how far
it is (``state``). Segments continue a backup only within one of the ``timelines``.
"""
