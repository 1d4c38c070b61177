"""SQL over the shards: joins, and the other queries that CQL lacks.

A query that CQL refuses, and wouldn't run with ALLOW FILTERING either, goes to a process beside the node (``python -m
ourodb.sql``; ``session.sql`` decides, ``net.engine`` starts it). The node sends it requests through a pipe
(``messages``). The process is an ordinary client of the ring (``client``, ``connections``), and runs a query in four
steps:

1. ``reading`` parses the text (``parsing``), allows only functions without side effects (``checks``), and finds the
   columns and conditions that each table needs (``needs``). DuckDB never sees the client's text: the tree is written
   out anew, with the values as parameters.
2. ``fetching`` reads the tables, by key where every CQL encoding of a value is known (``keys``). It may read more rows
   than needed, never fewer, because DuckDB applies the whole query to them; that keeps it simple. The one exception is
   LIMIT: it reads a part first, and more if the result isn't full (``limit``). ``batches`` cuts the pages into two
   buffers a column (``cells``), and drops the rows that fail a condition that the nodes weren't given. The nodes count
   and sum a table of which nothing else is needed (``totals``).
3. ``arrow`` converts the buffers, and ``engine`` has DuckDB join them. ``answers`` encodes the result for CQL, and
   ``results`` keeps it until the client has all pages; a paging state names the node whose process has it. Long
   queries make way for short ones (``places``), and ``memory`` bounds the process.
4. Expressions mean what they do in PostgreSQL: before DuckDB runs the query, ``postgresql`` rewrites each one by a rule
   for its class (``operators``, ``calls`` and others), which knows the operands' types (``kinds``). Decimals whose
   scale varies by row are DECIMALs of the greatest scale, each paired with its own scale (``decimals``); ``numeric``
   computes what DuckDB can't compute exactly.
"""
