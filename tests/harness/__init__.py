"""What tests of several subjects run on: real nodes and rings, rings on virtual time, faults.

Take the first that can show your case:

- ``lone_coordinator``, ``read_path``: the write path or the read path, without a cluster. Use it for every order of
  replies.
- ``virtual_ring``: real nodes in the test's process, on virtual time; the test loses or holds single messages. Use
  it for most distributed behaviour.
- ``ourodb.sim``: the same nodes, with workloads, checkers and random faults. Use it for interleavings that you
  can't list.
- ``nodes``; fixtures ``node``, ``own_node``: one ``ouro serve`` process. Use it for sockets, RocksDB, signals,
  drivers.
- ``ring``; fixtures ``ring``, ``frail_ring``, ``make_ring``: several such processes. Use it for what drivers and
  operators see of a cluster.
- ``url``, ``cluster_url``, ``plain_url`` in ``tests/postgres``: a fresh database on a shared node with
  ``--postgres``, on three, or on a plain PostgreSQL. Nodes compile the changed files of the extension as they
  start; ``OURODB_CC="gcc -O1 -g -fsanitize=address,undefined"`` chooses compiler and flags. Use it for the
  extension, and its server.
- ``postgres``, ``mariadb``, also as fixtures: a real server with its log of changes, on loopback; ``python -m
  tests.harness.conda`` installs PostgreSQL 18 with PostGIS, and MySQL. Use it for imports, and the way back.
- ``run``, ``namespaces``: workloads on real nodes while nodes are killed and links are cut. Use it for the last
  check that the simulator is right.

Nodes and commands are forks of one process (``fork``). Tests share ``node`` and ``ring``: use a keyspace of your
own, and leave the nodes running. You may kill the nodes of ``frail_ring``; the fixture restarts them. Shared nodes
stop after the last test of a folder that uses them.
"""
