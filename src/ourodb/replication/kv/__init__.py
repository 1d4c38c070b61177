"""Open transactions on ordered keys, with row locks: what a SQL server needs of its store. The core knows no SQL.

``gateway`` runs beside the client, ``replica`` beside the ranges' replicas, and ``messages`` is below both.

The metadata log gives each server a *seat* (``seat``): a registration whose number is a fencing token. PostgreSQL's
keyspace has one table, which maps keys to values (``storage.records.key_values``). The seat's node runs the
``gateway``, and each client has a ``session`` there (``protocol``, ``requests``). Every message to a replica names the
seat, and a replica that knows of its end refuses it. A client keeps its writes until its commit.

Table locks, DDL and all else that the servers share beside the rows are in ``gateway.servers``.

**Time** comes from the ``timestamp_oracle``, which the gateway asks with ``oracle_client``. Its answers are also the
``moments``, or read timestamps. A read takes no lock; it goes to the leader, and waits for the earlier intents on its
keys (``reads``, ``read_server``).

**Locks** are in the memory of the ranges' leaders (``ranges.replica.row_locks``), while the gateway's heartbeats list
their ``transaction``. The gateway asks for ``steps`` (``step_sender``, ``leaders``), and the leaders carry them out
(``lock_server``, ``locking_step``). A waiter hears the xid of a holder, and the client looks for deadlocks. A split, a
merge and a planned change of leader pass the locks on (``ranges.replica.lock_transfer``). When a leader fails they are
lost, and their transactions abort. A node that is short of room for locks has them flushed (``lock_room``).

**A failure** carries its cause from where that is known (``lock_losses``, ``timeouts``) to the client (``failures``).

**The commit** (``commit``) follows Percolator: it makes intents (prewrites) of all writes, and then gets its timestamp.
It needs only one log entry, if all keys fit into one batch of one range. That entry leaves a transaction record, so the
gateway can ask for an outcome that it hasn't heard. Afterwards the gateway has the intents resolved (``resolution``),
and deletes the ``records``.

**A space** is the keys of one table or index. A new space, which no other transaction sees yet, is loaded without
intents, at any size (``spaces``, ``loading``). The ``cleaner`` clears the spaces that are dropped or abandoned. Scans
find the spaces' ``sizes`` (``sampling``, ``weighing``).

What holds, whatever the clocks say:

- A read as of a moment sees exactly the commits up to it, and a new moment is after every acknowledged commit.
- A transaction commits only if it has held each of its locks without a gap, up to the time of its commit.
- After any answer to a commit but ``OK``, none of its writes takes effect. While the outcome is unknown, the gateway
  gives no answer.

See docs/internals/postgresql.md and commit.md for the design.
"""
