"""A stock PostgreSQL beside a node. It parses, plans and checks constraints, and its ``extension`` keeps all rows and
the catalog in the cluster.

Each node with ``--postgres`` finds PostgreSQL's ``programs`` and the extension's ``library``, and stands for a seat.
Once it has one, the ``supervisor`` opens the ``gateway_socket``, and a ``watchdog`` process makes a data
``folder`` from the store and starts the server, with our ``settings`` and under an ``account`` that isn't root.

A server lasts as long as its seat. Whichever ends first ends the other, and the next server starts from an empty
folder (``starts``).

Every member knows the servers' ``status``, and can ``report`` it, their ``activity`` and their ``relations``. A node
without ``--postgres`` imports nothing that starts a server.
See docs/internals/postgresql.md for the design.
"""
