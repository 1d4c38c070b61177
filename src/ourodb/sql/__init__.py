"""SQL over the shards: joins, and the other queries that CQL lacks.

A query that CQL refuses, and wouldn't run with ALLOW FILTERING either, goes to a process beside the node (``python -m
ourodb.sql``; ``query.session.sql`` decides, ``server.net.engine`` starts it). The node sends it requests through a pipe
(``query.sql_messages``). The process is an ordinary client of the ring (``fetch.connections``), and
runs a query in four steps:

1. ``translate.compiler`` parses the text (``translate.parser``), allows only functions without side effects
   (``translate.checks``), and finds the columns and conditions that each table needs (``translate.needs``). DuckDB
   never sees the client's text: the tree is written out anew, with the values as parameters.
2. ``fetch.fetcher`` reads the tables, by key where every CQL encoding of a value is known (``fetch.keys``). It may
   read more rows than needed, never fewer, because DuckDB applies the whole query to them; that keeps it simple. The
   one exception is LIMIT: it reads a part first, and more if the result isn't full (``translate.limit``).
   ``fetch.batches`` cuts the pages into two buffers a column (``fetch.cells``), and drops the rows that fail a
   condition that the nodes weren't given. The nodes count and sum a table of which nothing else is needed
   (``fetch.totals``).
3. ``fetch.arrow`` converts the buffers, and ``engine.engine`` has DuckDB join them. ``engine.answers`` encodes the
   result for CQL, and ``engine.results`` keeps it until the client has all pages; a paging state names the node whose
   process has it. Long queries make way for short ones (``engine.places``), and ``engine.memory`` bounds the process.
4. Expressions mean what they do in PostgreSQL: before DuckDB runs the query, ``translate.postgresql`` rewrites each one
   by a rule for its class (``translate.operators``, ``translate.calls`` and others), which knows the operands' types
   (``translate.kinds``). Decimals whose scale varies by row are DECIMALs of the greatest scale, each paired with its
   own scale (``translate.decimals``); ``translate.numeric`` computes what DuckDB can't compute exactly.
"""
