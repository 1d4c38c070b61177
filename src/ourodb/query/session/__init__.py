"""Turns a client's requests into responses.

``session`` holds one connection's state, and ``dispatch`` takes its requests once ``admission`` lets them start.
``bundles`` runs reads and writes of single rows, many at a time; ``shapes`` lets unprepared ones join. For all others
``compiler`` makes plans of statements, and ``processor`` runs them, with ``reads``, ``modifications`` and ``sql`` for
their kinds. ``statements`` caches the plans, and ``preparation`` keeps prepared ones valid across schema changes.
``answer`` sends each request's one response. ``virtual_tables`` builds the system tables, and ``tracing`` writes
system_traces. ``access`` has logins, roles and the audit log.

The package uses no sockets and no tasks. A request comes in as bytes and its response goes out as bytes, within one
call if nothing has to wait.
"""
