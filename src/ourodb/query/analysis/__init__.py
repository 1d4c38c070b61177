"""Checks syntax trees against a schema: terms get types, names become columns, and errors have Apache Cassandra 5's
texts.

``select``, ``modifications`` and ``ddl`` check whole statements. They use ``terms`` for values, ``restrictions`` for
WHERE, ``selection`` for the SELECT clause, ``operations`` for SET, ``conditions`` for IF and ``functions`` for calls.
``query.plan`` compiles their results.
"""
