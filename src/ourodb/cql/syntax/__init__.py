"""CQL as text: lexer, parser, syntax tree.

``parser.parse(text)`` gives an ``ast`` node or raises ``CqlSyntaxError``; ``str()`` writes an expression back as
CQL. This package knows the whole grammar of Apache Cassandra 5 (and some of what 6 adds), and no schema at all:
``query.analysis`` decides whether a statement makes sense, and whether OuroDB can run it.
"""
