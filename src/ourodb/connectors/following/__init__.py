"""A client of the change feed, which passes it on to a file, a URL, Kafka or PostgreSQL.

One thread for each table reads ``GET /changes`` from any node (``streams``), and cuts the lines into *batches* that end
with a position. The ``follower`` hands all batches that have arrived to the *sink* at once, so a slow sink gets fewer,
larger writes. The queue between them is bounded: while the sink is away, the streams stop.

A position is stored beside the rows that it stands for, and never before them:

| sink | position | a second follower |
| --- | --- | --- |
| ``lines``, ``posts`` | in a file, after the rows were written or accepted | can't lock the file |
| ``kafka`` | in a topic, in the transaction of the rows | fences the first one's producer |
| ``postgresql`` | in a table, in the transaction of the rows | takes the row of the position over |

An event has the whole row, so a sink may get a batch twice. Kafka and PostgreSQL keep a copy of the table: at the end
of a scan they delete what the scan hasn't named. A scan follows each ``t``, so that carries out truncations, too.
"""
