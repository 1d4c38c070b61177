"""Commands: conditions, counters, list indexes, transactions, and logged batches over several ranges.

The *gateway* is the node that the client asked. A *lock* keeps other writes off a partition, and lives in the leader's
memory. An *intent* is a provisional change in the log. The *transaction record* says that a transaction has committed.

A command over few ranges goes as a *chain*, which has the fewest messages, and a round trip for each range:

1. The gateway sends the command to the leader of its first partition (``gateway``, ``server``).
2. The command waits in the leader's queue until no other change touches its partitions.
3. If some partitions are in later ranges, the leader locks its own, reads them (``reads``), and sends the
   command on to the leader of the next range (``participant``). All chains lock in the order of (keyspace, position),
   so none wait for each other in a cycle.
4. The last leader evaluates the command. With one range its next entry has the changes, and that is the commit.
5. With several ranges, each leader but the first writes intents, also for partitions that were only read. The decision
   travels back ahead of the outcome, so they all write at the same time.
6. The first leader commits: one entry has its own changes and the record, at a time after all intents. It answers the
   gateway, has the other leaders resolve their intents, and deletes the record.
7. If nothing is to change, no leader writes. Each checks that its lock has lasted and that it still leads.

A wider one goes *in parallel*. That takes four or four and a half round trips:

1. The gateway (``parallel``) has all leaders lock and read at once. Each answers with a *grant* (``branch``).
2. The gateway evaluates the command, and sends each leader its changes, with the grant. Within one keyspace, a range
   that the gateway leads counts as the first.
3. Each leader but the first writes intents, and sends its *vote* straight to the first one (``notices``).
4. With all votes the first leader commits as in 6. If nothing is to change, each leader does as in 7.

Parallel transactions lock in no order, so their age decides (``replica.queue``). An older one that waits *wounds* the
holder, which gives that lock up and queues again, unless it has all its locks. A chain that holds locks never waits for
a parallel transaction that may lack some: it aborts, and the second time it begins anew in parallel. So no transactions
wait in a cycle, and the oldest gets its turn.

The *coordinator* is a chain's first leader, or a parallel transaction's gateway. Locks last while it lists their
transaction (``heartbeats``). If a leader dies on the way, its locks go with it. A leader that is left with an intent
asks the first range for the record (``recovery``). The logs have changes, never statements, so followers evaluate
nothing.

A record goes with its keyspace, so each keyspace gets one of its own. In a later keyspace only the intent of the first
partition depends on the first leader's record. Its resolution leaves a record, on which the keyspace's other intents
depend, and its leader goes on as in 6. So a keyspace has all of a transaction or nothing, whichever other one is
dropped. The first leader answers only once each keyspace has applied that intent.

Source: Bernstein, Hadzilacos, Goodman 1987, "Concurrency Control and Recovery in Database Systems", chapters 3 and 7
(linear two-phase commit); Rosenkrantz, Stearns, Lewis 1978, "System Level Concurrency Control for Distributed Database
Systems" (wound-wait).
"""
