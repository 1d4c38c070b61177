"""The change feed: the newest row of each key that changed, at least once, as lines of JSON.

Each node enters the key of every write to a table ``WITH cdc = true`` in an index of its own
(``storage.changes.entries``). A *feed* is one loop in the node that a follower has asked, for one table (``feed``). In
each *round* it

1. asks all nodes what they have entered since their *cursors* (``polls``);
2. unites the keys, and reads their rows as they are now (``rows``): on the ring from all live replicas, which it
   repairs, and with leaders from the leader (``reads``);
3. sends the rows (``lines``, ``json_values``), and then its *position*, from which any node can go on (``position``).

Rounds follow each other, and no read returns an older row than an earlier one did. So the last line of a key has its
newest row, and no two clocks are ever compared. A node's cursor advances only if the node took part in the read of what
it named, or is no replica of it any more.

The rows under a deleted range or partition are found by a read, once (``empty_spans``).

A write that was acknowledged at QUORUM is in a quorum of indexes, wherever its row has moved since. So once all nodes
but a few have been read to their end, everything that was acknowledged before has been sent (``coverage``), and the
feed sends a *mark* (``marks``).

Where the feed can't prove that it saw everything since a position, it *scans* the table. The proof has three parts:
only writes have changed the rows (``basis``); each cursor belongs to its node's present history
(``storage.changes.table_index``); and the indexes that are left name every write (``coverage``) and every purged row
(``Source.purged``). A scan takes the cursors first, and goes on with the rounds between its pages.

A feed does nothing while its follower doesn't read (``outlet``). ``feeds`` opens and lists those of a node.
"""
