"""Keyspaces, tables and types: an immutable model, pure changes on it, the system's own tables, and DESCRIBE.

A DDL statement becomes a change, which is an entry of the metadata log. Every node applies the same changes in the same
order with a pure function, and so holds an equal ``Schema``. Nothing here knows of storage, sockets or clients.

| module | what it holds |
| --- | --- |
| ``model`` | ``Schema`` > ``Keyspace`` > ``Table`` > ``Column``, all frozen |
| ``changes`` | the changes as plain data, and their encoding |
| ``evolution`` | ``apply(schema, change)``, which calls one of the modules in the next two rows |
| ``keyspaces``, ``tables``, ``user_types`` | the changes of each |
| ``indexes``, ``views``, ``functions`` | the same; ``index_classes`` has the kinds of indexes |
| ``options`` | table options, with ``compaction``, ``compression``, ``tombstone_gc``, ``properties`` |
| ``types``, ``names`` | nested types; allowed and reserved names |
| ``snapshot`` | a whole schema as bytes |
| ``definitions`` | restoring a keyspace from a snapshot |
| ``system``, ``system_tables`` | the keyspaces that a new cluster starts with |
| ``virtual`` | rows of virtual tables |
| ``describe``, ``cql_text`` | DESCRIBE and the CREATE statements in it |
"""
