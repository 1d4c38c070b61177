"""Reads the rows that a query needs from the cluster, and turns them into Arrow's columns.

``fetcher`` reads each table by named keys, by keys from other tables, through an index, or by a scan.

A scan reads only the columns that the query uses. The nodes apply all its conditions if one is on the partition key, on
the first clustering column or on a column with an index, or if the rows are large. Otherwise they apply the comparisons
of fixed-size integers, times, text and blobs, and the engine applies the rest to the rows as they arrive, which costs
less. Either way only the rows that meet them count against ``--joins-mb``. The table's first 100 rows decide: rows
count as large if these average more than 512 bytes. A page of a scan ends after 5,000 rows read, however few meet the
conditions; rows that a clustering condition or an index rules out don't count. With fewer than ten columns it ends
after 50,000 cells, unless it meets a tombstone. The limit on tombstones applies to each page.

The nodes send their pages as columns, which the engine joins and converts in bulk. Nodes that aren't compiled
send rows, except in small pages; the engine then makes the columns.

If a query names a table several times, one scan serves them all, unless the rows are large or the scan outgrows a
quarter of ``--joins-mb``. The nodes then apply only the comparisons that all have in common. A scan by a key or an
index serves only those that have its conditions, too, and need no further column.

The nodes count and sum a table if the query names it once, in a ``SELECT`` without joins, ``WHERE`` or ``GROUP BY``
that uses its columns only in ``count``, ``sum``, ``avg``, ``min`` and ``max``. Each node then gives the engine one row,
so ``--joins-mb`` doesn't limit the table's size. That holds for sums of integers and decimals, and for the least and
greatest of integers, times, text and blobs. The engine computes all other aggregates from the rows: a node takes longer
to group a row than to send it.

Reads by key apply the conditions, too: ``o.who = ? AND o.at > ?`` reads a slice. So do ``IN`` on a clustering column,
and a clustering column that must equal a column of a table that was read earlier, for up to 1,000 values.

Before it reads 250 partitions or more by key, the engine scans the table's first rows, eight for each key and one for
each further combination of ``IN``. If that is the whole table, it finds the rows among them, which costs less. At
``SERIAL`` and ``LOCAL_SERIAL`` no scan replaces a read by key, because only that goes through Paxos.

The result is the same in all these ways. For that reason the engine always reads a table in full if its partition key
has a ``decimal`` or a ``varint``: 1.5 and 1.50 are equal in SQL, but two partitions in CQL.

With ``LIMIT`` the engine first reads about twice as many rows as the result may have. If they don't fill the result, it
reads twenty times as many, and then all.
"""
