"""From a client's statement to its answer.

``session`` admits a request and finds its prepared statement. ``analysis`` checks a statement's tree against the
schema, and ``plan`` compiles it to closures that turn bound values into mutations and read commands. ``coordinator``
runs these on the replicas, with one interface for both kinds of keyspace. ``feed`` reads a table's changes through the
coordinator. A query that CQL can't answer goes to the SQL process, as ``sql_messages``.
"""
