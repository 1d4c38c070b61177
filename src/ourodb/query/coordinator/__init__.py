"""The coordinator: runs a bound statement on the replicas of its rows, in either kind of keyspace.

Sessions never ask which kind a keyspace is: this package decides.

Any node coordinates. ``Coordinator`` finds a partition's route with one bisection. In a keyspace with leaders it passes
the request to the range's leader (``replication.ranges.client.requests``). On the ring it talks to the replicas itself:

- A write goes to every live replica in one message, and a replica that is down gets a hint. The client has its response
  once the consistency level is met; replicas that haven't acknowledged by the timeout get hints too
  (``replication.ring.write``). If this node is the only replica, it is one local write.
- A read asks the nearest replica for its records and the others for digests, and one more replica if one is slow. If
  they differ, the coordinator merges all their records and repairs each replica before it responds
  (``replication.fetch``). If this node alone meets the level, it reads its own store.

Records arrive in *chunks* that state how far they cover the read, so merged chunks are cut where the shortest ends. The
first chunk is short (64 KiB). A read that needs more takes one of a few permits, which keep a node's large reads within
64 MiB (``replication.read_permits``).

    modifier  logged batches, counters, lists by index and conditions, each in the way of its keyspace
    sources   chooses the rows that a SELECT reads; ``moments`` the time as of which; ``fetches`` asks for one chunk
    rows      resolves chunks into a stream of live rows, with the code that reads the local store
    found     the same stream through an index; ``views`` for a materialized view; ``named`` fetches the rows for both
    read      filters, groups and limits a stream into one page; ``paging`` seals the state for the next page
    totals    gives aggregates over all rows the copied rows, or the subtotals that replicas send in their place
    cas       evaluates the conditions of conditional statements
"""
