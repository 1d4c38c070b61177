"""Streaming: moves the rows of ranges on the ring when nodes join, leave or are replaced, or replication changes.

The stages of a *move* are entries of the metadata log (``cluster.topology.moves``):

1. COPYING. Writes, and each phase of Paxos, meet their level separately among the old and the new replicas; reads go to
   the old ones. A node that gains a range first deletes what it still has of it (``range_reset``). It then copies the
   range (``receiver``, ``source``) from the replica that it displaces, or else from enough others, of its data centre
   and of all, that any later quorum finds what an earlier quorum had. If the factor shrinks, the replicas that stay
   merge what the others hold.
2. SWITCHED. All have copied, and reads go to the new replicas. Writes still go to both sets.
3. Done. A little later, when no read uses them any more, nodes delete the ranges that they lost (``cleanup``).

A stage ends when all live members have applied it and the requests from before it have ended. Replicas refuse
coordinators that have missed a stage (``replication.replica.fence``).

A node whose lost range wasn't copied from it, because it was down or no node takes its place, may hold the only copy of
some writes. It writes them to the current replicas before it deletes them (``row_forwarder``). ``salvage`` does
likewise for rows that a node accepted while it missed a TRUNCATE.

A move doesn't wait for a dead member that would only gain ranges. Repair fills it when it returns (``absence``).

Both sides work in small pieces between the requests of clients, and slow down when they are busy
(``replication.pace``).
"""
